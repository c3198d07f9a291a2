/* Stores and verifies the info of groups. See group_info.h.
 *
 * DB_VALUE_GROUP_INFO holds flags u8, suffix u8, queries u8, query_ms u64, source u64, author u64,
 * inviter u64, its identity and device u32, profiles_ms u64, profile_checks u8, table_list_epoch
 * u32, rekey salt (32), key (32), extras hash (32), table key (32) and the title.
 * DB_VALUE_GROUP_EXTRAS holds the picture, with a varint length, and the description. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/utf8.h"
#include "client/contacts/group_info.h"
#include "client/content/text.h"
#include "client/e2ee/group/title.h"

#include <stdlib.h>

/* ---- The table --------------------------------------------------------------------------- */

/* Returns the index of the group's record, or its insertion point. */
static size_t find_index(const struct group_table *t, uint64_t group)
{
	size_t from = 0, to = t->n;

	while (from < to) {
		size_t mid = from + (to - from) / 2;

		if (t->items[mid]->id < group)
			from = mid + 1;
		else
			to = mid;
	}
	return from;
}

static struct group_info *insert(struct group_table *t, uint64_t group)
{
	size_t at = find_index(t, group);

	ARRAY_MAKE_ROOM(t->items, t->n, t->cap, 8);
	memmove(t->items + at + 1, t->items + at, (t->n++ - at) * sizeof *t->items);
	t->items[at] = xcalloc(1, sizeof **t->items);
	t->items[at]->id = group;
	return t->items[at];
}

void group_title_normalize(char title[QUIPU_NAME_MAX + 1], struct bytes text)
{
	struct buf b = BUF_INIT;

	*title = 0;
	if (text_normalize_name(&b, text, QUIPU_NAME_MAX, NULL) == 0)
		memcpy(title, b.data, b.len + 1);
	prim_wipe_buf(&b);
}

static void set_title(struct group_info *info, struct bytes text)
{
	info->signed_len = text.len;
	if (text.len)
		memmove(info->signed_title, text.data, text.len);
	group_title_normalize(info->title, bytes_of(info->signed_title, text.len));
}

static void load_record(void *arg, uint64_t id, struct bytes value)
{
	enum { FIXED_LEN = 4 + 5 * 8 + GROUP_IDENTITY_LEN + 8 + 2 * PRIM_KEY + 2 * SHA256_LEN };
	struct cursor c = cursor_of(value.data, value.len);
	struct group_info *info;

	if (!is_group_id(id) || value.len < FIXED_LEN || value.len > FIXED_LEN + CONTENT_TITLE_MAX)
		return;
	AN(value.data);
	info = insert(arg, id);
	info->flags = cursor_u8(&c);
	info->suffix = cursor_u8(&c);
	info->queries = cursor_u8(&c);
	info->query_ms = cursor_u64(&c);
	info->source = cursor_u64(&c);
	info->author = cursor_u64(&c);
	info->inviter = cursor_u64(&c);
	group_identity_get(&c, &info->inviter_identity);
	info->inviter_device = cursor_u32(&c);
	info->profiles_ms = cursor_u64(&c);
	info->profile_checks = cursor_u8(&c);
	info->table_list_epoch = cursor_u32(&c);
	cursor_copy(&c, info->rekey_salt, sizeof info->rekey_salt);
	cursor_copy(&c, info->key, sizeof info->key);
	cursor_copy(&c, info->extras_hash, sizeof info->extras_hash);
	cursor_copy(&c, info->table_key, sizeof info->table_key);
	set_title(info, bytes_of(value.data + FIXED_LEN, value.len - FIXED_LEN));
}

void group_info_save(struct quipu *q, struct group_info *info)
{
	struct buf b = BUF_INIT;
	uint8_t hash[SHA256_LEN];

	buf_reserve(&b, sizeof *info);
	buf_u8(&b, info->flags);
	buf_u8(&b, info->suffix);
	buf_u8(&b, info->queries);
	buf_u64(&b, info->query_ms);
	buf_u64(&b, info->source);
	buf_u64(&b, info->author);
	buf_u64(&b, info->inviter);
	group_identity_put(&b, &info->inviter_identity);
	buf_u32(&b, info->inviter_device);
	buf_u64(&b, info->profiles_ms);
	buf_u8(&b, info->profile_checks);
	buf_u32(&b, info->table_list_epoch);
	buf_put(&b, info->rekey_salt, sizeof info->rekey_salt);
	buf_put(&b, info->key, sizeof info->key);
	buf_put(&b, info->extras_hash, sizeof info->extras_hash);
	buf_put(&b, info->table_key, sizeof info->table_key);
	buf_put(&b, info->signed_title, info->signed_len);
	sha256(b.data, b.len, hash);
	if (memcmp(hash, info->saved_hash, sizeof hash) != 0)
		db_value_put(q->db, DB_VALUE_GROUP_INFO, info->id, b.data, b.len);
	memcpy(info->saved_hash, hash, sizeof hash);
	prim_wipe_buf(&b);
	info->checked = info->profiles_waiting = false;
}

struct group_table *group_table(struct quipu *q)
{
	struct group_table *t = q->group_table;

	if (t->loaded)
		return t;
	t->loaded = true;
	t->generation++;
	db_value_each(q->db, DB_VALUE_GROUP_INFO, load_record, t);
	return t;
}

void group_table_clear(struct quipu *q)
{
	struct group_table *t = q->group_table;

	while (t->n--) {
		prim_wipe(t->items[t->n], sizeof **t->items);
		free(t->items[t->n]);
	}
	free(t->items);
	*t = (struct group_table){ .generation = t->generation };
}

void group_table_check_profiles(struct quipu *q, uint64_t member)
{
	const struct group_table *t = group_table(q);

	for (size_t i = 0; i < t->n; i++) {
		const struct groupstate *s = member ? runtime_group_state(q, t->items[i]->id) :
						      NULL;

		if (member && !(s && groupstate_role(s, member)))
			continue;
		t->items[i]->profiles_ms = runtime_steady_ms(q);
		t->items[i]->profile_checks = 0;
		group_info_save(q, t->items[i]);
	}
}

void group_info_delete(struct quipu *q, uint64_t group)
{
	db_value_put(q->db, DB_VALUE_GROUP_INFO, group, NULL, 0);
	db_value_put(q->db, DB_VALUE_GROUP_EXTRAS, group, NULL, 0);
	db_value_put(q->db, DB_VALUE_GROUP_PROFILES, group, NULL, 0);
	group_table_clear(q);
}

struct group_info *group_info_find(struct quipu *q, uint64_t group)
{
	const struct group_table *t = group_table(q);
	size_t at = find_index(t, group);

	return at < t->n && t->items[at]->id == group ? t->items[at] : NULL;
}

struct group_info *group_info_find_or_add(struct quipu *q, uint64_t group)
{
	struct group_info *info = group_info_find(q, group);

	return info ? info : insert(group_table(q), group);
}

bool groups_is_denied(struct quipu *q, uint64_t group)
{
	const struct group_info *info = group_info_find(q, group);

	return info && info->flags & GROUP_DENIED;
}

bool group_info_is_joined(struct quipu *q, const struct group_info *info)
{
	const struct groupstate *s = runtime_group_state(q, info->id);

	if (info->flags & GROUP_DENIED)
		return false;
	return s ? groupstate_role(s, q->account) != GROUP_ROLE_NONE : info->flags & GROUP_REFETCH;
}

/* ---- Title and extras -------------------------------------------------------------------- */

static const uint8_t *hash_extras(uint8_t hash[SHA256_LEN], const struct group_details *d)
{
	uint8_t picture_hash[SHA256_LEN];
	const struct hash_part parts[] = { { picture_hash, sizeof picture_hash },
					   { d->description.data, d->description.len } };

	if (!d->picture.len && !d->description.len)
		return NULL;
	sha256(d->picture.data, d->picture.len, picture_hash);
	sha256_parts(parts, 2, hash);
	return hash;
}

bool group_info_is_current(const struct group_info *info, const struct groupstate *s)
{
	const struct bytes key = bytes_of(info->key, info->flags & GROUP_HAS_KEY ? PRIM_KEY : 0);

	return title_matches(s->title, s->title_len, &key, info->id,
			     bytes_of(info->signed_title, info->signed_len),
			     info->flags & GROUP_HAS_EXTRAS ? info->extras_hash : NULL);
}

bool group_details_match(const struct group_details *d, const struct groupstate *s)
{
	uint8_t hash[SHA256_LEN];

	return title_matches(s->title, s->title_len, &d->key, s->group, d->title,
			     hash_extras(hash, d));
}

static bool is_table_key(const struct groupstate *s, const uint8_t key[PRIM_KEY])
{
	uint8_t hash[SHA256_LEN];

	sha256(key, PRIM_KEY, hash);
	return prim_equal(hash, s->table_key_hash, sizeof hash);
}

const uint8_t *group_info_table_key(const struct group_info *info, const struct groupstate *s)
{
	if (prim_is_zero(s->table_key_hash, sizeof s->table_key_hash))
		return group_info_is_current(info, s) ? info->key : NULL;
	return is_table_key(s, info->table_key) ? info->table_key : NULL;
}

bool group_info_set_table_key(struct group_info *info, const struct groupstate *s, struct bytes key)
{
	if (key.len != PRIM_KEY || !is_table_key(s, key.data))
		return false;
	memcpy(info->table_key, key.data, PRIM_KEY);
	return true;
}

void group_details_encrypt(const struct group_details *d, uint64_t group, struct buf *out)
{
	uint8_t hash[SHA256_LEN];

	title_encrypt(d->key.data, group, d->title, hash_extras(hash, d), out);
}

void group_info_replace(struct quipu *q, struct group_info *info, const struct group_details *d)
{
	struct buf extras = BUF_INIT;

	set_title(info, d->title);
	group_table(q)->generation++;
	info->flags &= (uint8_t)~(GROUP_HAS_KEY | GROUP_HAS_EXTRAS);
	if (d->key.len == PRIM_KEY) {
		info->flags |= GROUP_HAS_KEY;
		memcpy(info->key, d->key.data, PRIM_KEY);
	}
	if (hash_extras(info->extras_hash, d)) {
		info->flags |= GROUP_HAS_EXTRAS;
		buf_reserve(&extras, CONTENT_PICTURE_MAX + CONTENT_DESCRIPTION_MAX + 2);
		buf_lv(&extras, d->picture.data, d->picture.len);
		buf_put(&extras, d->description.data, d->description.len);
	}
	db_value_put(q->db, DB_VALUE_GROUP_EXTRAS, info->id, extras.data, extras.len);
	prim_wipe_buf(&extras);
	group_info_save(q, info);
	runtime_emit_change(q, QUIPU_EVENT_PROFILE, info->id);
}

void group_info_get(struct quipu *q, const struct group_info *info, struct group_details *d,
		    struct buf *extras)
{
	struct cursor c;

	memset(d, 0, sizeof *d);
	if (info->flags & GROUP_HAS_KEY)
		d->key = bytes_of(info->key, PRIM_KEY);
	d->title = bytes_of(info->signed_title, info->signed_len);
	if (!(info->flags & GROUP_HAS_EXTRAS) ||
	    db_value_get(q->db, DB_VALUE_GROUP_EXTRAS, info->id, extras))
		return;
	c = cursor_of(extras->data, extras->len);
	d->picture.data = cursor_lv(&c, CONTENT_PICTURE_MAX, &d->picture.len);
	d->description = bytes_of(c.p, cursor_left(&c));
}

void group_details_encode(const struct group_details *d, struct buf *out)
{
	buf_lv(out, d->key.data, d->key.len);
	buf_lv(out, d->title.data, d->title.len);
	buf_lv(out, d->picture.data, d->picture.len);
	if (d->description.len)
		buf_lv(out, d->description.data, d->description.len);
}

bool group_details_decode(struct group_details *d, struct bytes bytes)
{
	struct cursor c = cursor_of(bytes.data, bytes.len);

	d->key.data = cursor_lv(&c, PRIM_KEY, &d->key.len);
	d->title.data = cursor_lv(&c, CONTENT_TITLE_MAX, &d->title.len);
	d->picture.data = cursor_lv(&c, CONTENT_PICTURE_MAX, &d->picture.len);
	d->description = bytes_text("");
	if (cursor_left(&c))
		d->description.data = cursor_lv(&c, CONTENT_DESCRIPTION_MAX, &d->description.len);
	return !c.bad && (d->key.len == 0 || d->key.len == PRIM_KEY) &&
	       utf8_valid(d->description.data, d->description.len);
}
