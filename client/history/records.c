/* Merges saved settings, contacts and messages into this device. See records.h. */
#include "client/history/records.h"
#include "client/content/archive.h"
#include "client/history/contact_records.h"
#include "client/sessions/account_state.h"
#include "client/timeline/export.h"

enum { DELTA_MAX = 16384 }; /* bytes of settings per update; well within one message */

/* Returns true if the state has an entry for the key, even one that records a removal. */
static bool has_key(const struct crdt *state, const struct crdt_entry *entry)
{
	size_t i;

	if (entry->type != CRDT_TYPE_ORSET)
		return crdt_find(state, entry->table, entry->key);
	for (i = crdt_first(state, entry->table);
	     i < state->n && state->entries[i]->table == entry->table; i++) {
		struct bytes key = state->entries[i]->key;

		if (key.len == entry->key.len && memcmp(key.data, entry->key.data, key.len) == 0)
			return true;
	}
	return false;
}

/* Adds an entry of the backup to `delta`, unless the account has a setting of its own for it. The
 * profile version is left out, because it describes what the server holds. */
static bool add_if_missing(struct crdt *delta, const struct crdt *state,
			   const struct crdt_entry *entry)
{
	const struct crdt_entry *current;

	if (entry->table >= CRDT_TABLES || entry->table == CRDT_PROFILE ||
	    entry->table == CRDT_TIMER || entry->removed)
		return false;
	if (entry->type == CRDT_TYPE_MAX) {
		current = crdt_find(state, entry->table, entry->key);
		if (current && current->number >= entry->number)
			return false;
		crdt_raise(delta, entry->table, entry->key, entry->number);
	} else if (has_key(state, entry) || (entry->type == CRDT_TYPE_LWW && !entry->value.len)) {
		return false;
	} else if (entry->type == CRDT_TYPE_LWW) {
		crdt_write(delta, entry->table, entry->key, entry->value);
	} else {
		crdt_add(delta, entry->table, entry->key);
	}
	return true;
}

/* Timers keep their timestamps. As new updates, they would undo what a contact has chosen since. */
static int merge_timers(struct quipu *q, const struct crdt *saved)
{
	struct crdt timers = { 0 }; /* borrows a range of the sorted entries */

	for (size_t i = 0; i < saved->n; i++)
		if (saved->entries[i]->table == CRDT_TIMER && !timers.n++)
			timers.entries = &saved->entries[i];
	return timers.n ? account_state_merge(q->sessions, &timers, NULL) : 0;
}

/* The other settings are written as new updates, so that they reach the account's other devices. */
static bool merge_state(struct quipu *q, struct bytes encoded)
{
	struct crdt saved;
	size_t i = 0;
	int rv;

	crdt_init(&saved);
	rv = crdt_decode(&saved, encoded.data, encoded.len, NULL);
	if (!rv && q->sessions)
		rv = merge_timers(q, &saved);
	while (!rv && q->sessions && i < saved.n) {
		const struct crdt *state = account_state_get(q->sessions);
		struct crdt delta;
		size_t size = 0;

		crdt_init(&delta);
		for (; i < saved.n && size < DELTA_MAX; i++)
			if (add_if_missing(&delta, state, saved.entries[i]))
				size += 32 + saved.entries[i]->key.len +
					saved.entries[i]->value.len;
		rv = account_state_update(q->sessions, &delta, NULL);
		crdt_release(&delta);
	}
	crdt_release(&saved);
	return !rv;
}

void history_merge(struct quipu *q, struct bytes records, struct history_counts *counts)
{
	struct cursor c = cursor_of(records.data, records.len);
	struct archive_record record;

	while (db_write(q->db) && archive_next(&c, &record)) {
		enum timeline_record result = TIMELINE_RECORD_NONE;

		if (record.kind == ARCHIVE_STATE)
			counts->invalid += !merge_state(q, record.data);
		else if (record.kind == ARCHIVE_CONTACT)
			contacts_import(q, record.data, true);
		else if (record.kind == ARCHIVE_MESSAGE || record.kind == ARCHIVE_TIMELINE)
			result = timeline_import(q, record.data);
		counts->messages += result == TIMELINE_RECORD_MESSAGE;
		counts->invalid += result == TIMELINE_RECORD_INVALID;
	}
}
