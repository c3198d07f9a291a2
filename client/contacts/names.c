/* The client's index of contact and group names. names.h gives the rules. */
#include "client/contacts/names.h"
#include "base/alloc.h"
#include "base/map.h"
#include "client/contacts/group_info.h"
#include "client/contacts/number_store.h"
#include "client/content/text.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define SUFFIX_MAX 255

struct name {
	uint64_t id;
	size_t chosen_len; /* of the part of `text` that the user has chosen */
	unsigned suffix;   /* of a title */
	char text[];
};

/* The owner of a name that several contacts have. */
static struct name shared_name;

struct name_table {
	struct map by_id;  /* owns the entries */
	struct map by_key; /* see name_key() */
};

struct names {
	struct name_table chosen, titles;
	uint64_t checksum;   /* of CRDT_NAME when `chosen` was built */
	uint64_t generation; /* of the group records when `titles` was built; 0 if it is stale */
};

static void table_clear(struct name_table *t)
{
	MAP_FOREACH(slot, &t->by_id) {
		struct name *name = slot->val;

		prim_wipe(name->text, strlen(name->text));
		free(name);
	}
	map_release(&t->by_id);
	map_release(&t->by_key);
}

static struct name *table_add(struct name_table *t, uint64_t key, uint64_t id, const char *text)
{
	size_t size = strlen(text) + 1;
	struct name *name = xcalloc(1, sizeof *name + size);

	name->id = id;
	memcpy(name->text, text, size);
	map_put(&t->by_id, id, name);
	map_put(&t->by_key, key, name);
	return name;
}

struct names *names_new(void)
{
	return xcalloc(1, sizeof(struct names));
}

void names_free(struct names *names)
{
	table_clear(&names->chosen);
	table_clear(&names->titles);
	free(names);
}

/* Returns a hash of the folded name, or 0 if the name is reserved. A collision only makes two names
 * count as the same. */
static uint64_t name_key(const char *name)
{
	struct buf folded = BUF_INIT;
	uint8_t hash[SHA256_LEN];
	const char *text;
	bool reserved;

	text_fold(&folded, bytes_text(name));
	text = (const char *)folded.data;
	reserved = strcmp(text, "me") == 0 || (text[0] == '~' && text[folded.len - 1] == ')') ||
		   (folded.len == 16 && strspn(text, "0123456789abcdef") == 16) ||
		   number_parse(text);
	sha256(folded.data, folded.len, hash);
	prim_wipe_buf(&folded);
	return reserved ? 0 : get_u64(hash) | 1;
}

bool name_is_reserved(const char *name)
{
	return name_key(name) == 0;
}

/* Returns true if another contact has the name. */
static bool add_chosen(struct name_table *t, uint64_t id, const char *text)
{
	uint64_t key = name_key(text);
	bool taken = map_get(&t->by_key, key);

	if (!key)
		return false;
	table_add(t, key, id, text)->chosen_len = strlen(text);
	if (taken)
		map_put(&t->by_key, key, &shared_name);
	return taken;
}

static void qualify_shared_names(struct name_table *t)
{
	struct buf shared = BUF_INIT;
	char text[NAME_SIZE];

	MAP_FOREACH(slot, &t->by_id)
		if (map_get(&t->by_key, name_key(((struct name *)slot->val)->text)) == &shared_name)
			buf_u64(&shared, slot->key);
	for (size_t at = 0; at < shared.len; at += 8) {
		struct name *name = map_del(&t->by_id, get_u64(shared.data + at));
		uint64_t key;
		bool taken;

		snprintf(text, sizeof text, "%s (%016" PRIx64 ")", name->text, name->id);
		key = name_key(text) | 1; /* "~NAME (ID)" is reserved, and resolves to nothing */
		taken = map_get(&t->by_key, key);
		table_add(t, key, name->id, text)->chosen_len = name->chosen_len;
		if (taken)
			map_put(&t->by_key, key, &shared_name);
		prim_wipe(name->text, name->chosen_len);
		free(name);
	}
	prim_wipe(text, sizeof text);
	buf_release(&shared);
}

static void update_chosen(struct quipu *q, struct names *names)
{
	const struct crdt *state = runtime_account_state(q);
	struct buf text = BUF_INIT;
	bool shared = false;
	size_t i;

	if (names->checksum == state->checksums[CRDT_NAME])
		return;
	names->checksum = state->checksums[CRDT_NAME];
	names->generation = 0;
	table_clear(&names->chosen);
	for (i = crdt_first(state, CRDT_NAME); i < state->n; i++) {
		const struct crdt_entry *entry = state->entries[i];

		if (entry->table != CRDT_NAME)
			break;
		if (text_normalize_name(&text, entry->value, QUIPU_NAME_MAX, NULL) == 0)
			shared |= add_chosen(&names->chosen, get_be64(entry->key.data),
					     (const char *)text.data);
	}
	if (shared)
		qualify_shared_names(&names->chosen);
	prim_wipe_buf(&text);
}

static const struct name *find_key(const struct names *names, uint64_t key)
{
	const struct name *name = map_get(&names->chosen.by_key, key);

	return name ? name : map_get(&names->titles.by_key, key);
}

/* Formats a title with a suffix. Returns the key of that name if the group may use it, or 0. */
static uint64_t try_suffix(const struct names *names, uint64_t group, const char *title,
			   unsigned suffix, char text[NAME_SIZE])
{
	const struct name *owner;
	uint64_t key;

	if (suffix > 1)
		snprintf(text, NAME_SIZE, "%s-group-%u", title, suffix);
	else
		snprintf(text, NAME_SIZE, "%s%s", title, suffix ? "-group" : "");
	key = name_key(text);
	owner = find_key(names, key);
	return !owner || owner->id == group ? key : 0;
}

/* Names a group with its recorded suffix, or else with the first free one up to `last`. */
static void add_title(struct names *names, const struct group_info *info, unsigned last)
{
	char text[NAME_SIZE];
	unsigned suffix;

	if (!*info->title || map_get(&names->chosen.by_id, info->id) ||
	    map_get(&names->titles.by_id, info->id))
		return;
	for (suffix = info->suffix; suffix <= last; suffix++) {
		uint64_t key = try_suffix(names, info->id, info->title, suffix, text);

		if (key) {
			table_add(&names->titles, key, info->id, text)->suffix = suffix;
			return;
		}
	}
}

/* The second pass handles the groups whose names contacts have taken, so that they cannot in turn
 * displace other groups. */
static void update_titles(struct quipu *q, struct names *names)
{
	const struct group_table *groups = group_table(q);
	size_t i;

	if (names->generation == groups->generation)
		return;
	names->generation = groups->generation;
	table_clear(&names->titles);
	for (i = 0; i < groups->n; i++)
		add_title(names, groups->items[i], groups->items[i]->suffix);
	for (i = 0; i < groups->n; i++)
		add_title(names, groups->items[i], SUFFIX_MAX);
}

const char *names_get(struct quipu *q, uint64_t id)
{
	struct names *names = q->names;
	const struct name *name;

	update_chosen(q, names);
	name = map_get(&names->chosen.by_id, id);
	if (!name && is_group_id(id)) {
		update_titles(q, names);
		name = map_get(&names->titles.by_id, id);
	}
	return name ? name->text : NULL;
}

struct bytes names_get_chosen(struct quipu *q, uint64_t id)
{
	const struct name *name;

	update_chosen(q, q->names);
	name = map_get(&q->names->chosen.by_id, id);
	return name ? bytes_of(name->text, name->chosen_len) : bytes_text("");
}

static uint64_t resolve_reserved(struct quipu *q, const char *text)
{
	struct buf folded = BUF_INIT;
	uint64_t id;

	text_fold(&folded, bytes_text(text));
	if (!runtime_parse_id((const char *)folded.data, &id))
		id = strcmp((const char *)folded.data, "me") == 0 ?
			     q->account :
			     number_resolve(q, number_parse(text));
	buf_release(&folded);
	return id;
}

uint64_t names_resolve(struct quipu *q, const char *text, bool *ambiguous)
{
	struct names *names = q->names;
	uint64_t key = name_key(text);
	const struct name *name;

	*ambiguous = false;
	if (!key)
		return resolve_reserved(q, text);
	update_chosen(q, names);
	update_titles(q, names);
	name = find_key(names, key);
	*ambiguous = name == &shared_name;
	return name ? name->id : 0;
}

void names_keep_suffixes(struct quipu *q)
{
	struct names *names = q->names;

	update_chosen(q, names);
	update_titles(q, names);
	MAP_FOREACH(slot, &names->titles.by_id) {
		const struct name *name = slot->val;
		struct group_info *info = group_info_find(q, name->id);

		if (info->suffix != name->suffix) {
			info->suffix = (uint8_t)name->suffix;
			group_info_save(q, info);
		}
	}
}

bool contacts_is_saved(struct quipu *q, uint64_t account)
{
	uint8_t key[8];
	const struct crdt_entry *entry = crdt_find(runtime_account_state(q), CRDT_NAME,
						   crdt_conversation_key(key, account));

	return entry && entry->value.len;
}

void names_set_group_info(struct quipu *q, struct group_info *info, const struct group_details *d,
			  unsigned min_suffix)
{
	char title[QUIPU_NAME_MAX + 1], text[NAME_SIZE];

	group_title_normalize(title, d->title);
	if (strcmp(title, info->title) != 0) {
		update_chosen(q, q->names);
		update_titles(q, q->names);
		while (min_suffix < SUFFIX_MAX &&
		       !try_suffix(q->names, info->id, title, min_suffix, text))
			min_suffix++;
		info->suffix = (uint8_t)min_suffix;
	}
	group_info_replace(q, info, d);
}
