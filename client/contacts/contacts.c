/* The contacts module: the accounts that the user has saved, and their names. They are kept in the
 * table CRDT_NAME of the account state, which all devices of the account share. */
#include "client/contacts/contact_list.h"
#include "client/contacts/group_info.h"
#include "client/contacts/names.h"
#include "client/content/text.h"
#include "client/runtime/runtime.h"
#include "client/sessions/account_state.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define NAME_RESULTS 8 /* results of quipu_name() that are valid at once */

struct contacts {
	char results[NAME_RESULTS][NAME_SIZE];
	unsigned next_result;
};

/* ---- Names ------------------------------------------------------------------------------- */

const char *quipu_name(struct quipu *q, uint64_t id)
{
	struct contacts *c = q->contacts;
	char *result = c->results[c->next_result++ % NAME_RESULTS];
	bool entered = runtime_enter(q, RUNTIME_ACCOUNT, NULL) == QUIPU_OK;
	const char *name = !entered ? NULL : id == q->account ? "me" : names_get(q, id);

	if (name)
		memcpy(result, name, strlen(name) + 1);
	else
		snprintf(result, NAME_SIZE, "%016" PRIx64, id);
	if (entered)
		runtime_leave(q, QUIPU_OK, NULL);
	return result;
}

int quipu_resolve(struct quipu *q, const char *name, uint64_t *id, struct quipu_error *error)
{
	int rv = runtime_enter(q, RUNTIME_ACCOUNT, error);
	bool ambiguous;

	if (rv)
		return rv;
	*id = names_resolve(q, name, &ambiguous);
	if (ambiguous)
		rv = runtime_fail(error, QUIPU_ERR_INVALID, "ambiguous",
				  "several contacts are named \"%s\": use a phone number or an "
				  "account ID",
				  name);
	else if (!*id)
		rv = runtime_fail(error, QUIPU_ERR_NOT_FOUND, "not-found",
				  "%s has no contact named \"%s\"", quipu_account(q)->name, name);
	return runtime_leave(q, rv, error);
}

/* `name` is normalized or empty, or NULL to remove the contact. */
static int write_name(struct quipu *q, uint64_t account, const char *name,
		      struct quipu_error *error)
{
	struct crdt delta;
	uint8_t key[8];
	struct err e;
	int rv;

	crdt_init(&delta);
	if (name || contacts_is_saved(q, account))
		crdt_write(&delta, CRDT_NAME, crdt_conversation_key(key, account),
			   name && *name ? bytes_text(name) : bytes_of("", name != NULL));
	rv = account_state_update(q->sessions, &delta, &e);
	crdt_release(&delta);
	if (rv)
		return runtime_fail_err(error, &e);
	names_keep_suffixes(q);
	if (name)
		contact_list_recheck(q, account);
	return QUIPU_OK;
}

int quipu_set_contact(struct quipu *q, uint64_t account, const char *name,
		      struct quipu_error *error)
{
	bool named = name && *name;
	struct buf text = BUF_INIT;
	struct err e;
	int rv;

	if (!account || account == q->account)
		rv = runtime_fail(error, QUIPU_ERR_INVALID, "name", "cannot name %s",
				  account ? "your own account" : "the account ID 0");
	else if (named && text_normalize_name(&text, bytes_text(name), QUIPU_NAME_MAX, &e))
		rv = runtime_fail(error, QUIPU_ERR_INVALID, "name", "invalid contact name: %s",
				  e.msg);
	else if (named && name_is_reserved((const char *)text.data))
		rv = runtime_fail(error, QUIPU_ERR_INVALID, "name",
				  "invalid contact name \"%s\": \"me\", account IDs, phone numbers "
				  "and \"~NAME (ID)\" are reserved",
				  (const char *)text.data);
	else if ((rv = runtime_enter(q, RUNTIME_ACCOUNT | RUNTIME_DEVICE, error)) == QUIPU_OK)
		rv = runtime_leave(
			q, write_name(q, account, named ? (char *)text.data : name, error), error);
	prim_wipe_buf(&text);
	return rv;
}

/* ---- Listing ----------------------------------------------------------------------------- */

static void append_saved(struct quipu *q, struct buf *ids)
{
	const struct crdt *state = runtime_account_state(q);
	size_t i;

	for (i = crdt_first(state, CRDT_NAME); i < state->n; i++) {
		const struct crdt_entry *entry = state->entries[i];

		if (entry->table != CRDT_NAME)
			break;
		if (entry->value.len && !is_group_id(get_be64(entry->key.data)))
			buf_u64(ids, get_be64(entry->key.data));
	}
}

/* Orders by folded name, and puts unnamed accounts last. */
static int compare_contacts(const void *left, const void *right)
{
	const struct quipu_contact *a = left, *b = right;
	struct buf x = BUF_INIT, y = BUF_INIT;
	int order;

	if (!*a->name != !*b->name)
		return *a->name ? -1 : 1;
	text_fold(&x, bytes_text(a->name));
	text_fold(&y, bytes_text(b->name));
	order = strcmp((const char *)x.data, (const char *)y.data);
	prim_wipe_buf(&x);
	prim_wipe_buf(&y);
	return order ? order : (a->account > b->account) - (a->account < b->account);
}

static struct quipu_contacts *list_contacts(struct quipu *q)
{
	struct quipu_contacts *list = result_new(sizeof *list);
	struct quipu_contact *items;
	struct buf ids = BUF_INIT;
	size_t at, saved_len;

	append_saved(q, &ids);
	saved_len = ids.len;
	contact_list_blocked(q, &ids);
	items = result_alloc(list, (ids.len / 8 + 1) * sizeof *items);
	for (at = 0; at < ids.len; at += 8) {
		uint64_t id = get_u64(ids.data + at);
		struct bytes name;

		if (at >= saved_len && contacts_is_saved(q, id))
			continue;
		name = names_get_chosen(q, id);
		items[list->n++] = (struct quipu_contact){
			.account = id,
			.name = result_copy(list, name.data, name.len),
			.saved = at < saved_len,
			.blocked = contacts_is_blocked(q, id),
		};
	}
	qsort(items, list->n, sizeof *items, compare_contacts);
	list->items = items;
	buf_release(&ids);
	return list;
}

int quipu_get_contacts(struct quipu *q, struct quipu_contacts **contacts, struct quipu_error *error)
{
	int rv = runtime_enter(q, RUNTIME_ACCOUNT, error);
	struct quipu_contacts *list;

	*contacts = NULL;
	if (rv)
		return rv;
	list = list_contacts(q);
	rv = runtime_leave(q, QUIPU_OK, error);
	if (rv)
		quipu_free(list);
	else
		*contacts = list;
	return rv;
}

/* ---- Module ------------------------------------------------------------------------------ */

static void on_open(struct quipu *q)
{
	q->contacts = runtime_alloc(q, sizeof *q->contacts);
	q->names = names_new();
	q->group_table = runtime_alloc(q, sizeof *q->group_table);
}

static void on_close(struct quipu *q)
{
	names_free(q->names);
	group_table_clear(q);
}

const struct runtime_module contacts_module = {
	.open = on_open,
	.close = on_close,
	.started = group_table_clear,
	.invalidate = group_table_clear,
};
