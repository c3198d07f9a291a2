/* Stores the phone numbers of accounts, and implements quipu_get_number(). See number_store.h. */
#include "client/contacts/number_store.h"
#include "base/proto/phone_number.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

/* A server that refuses further lookups must not keep a reassigned number on the screen. */
#define PROOF_LIFETIME_MS (30 * 86400000ull)

#define TABLE "client/contacts/number_store.tbl"
#include "base/codec/schema_define.inc"

uint64_t number_parse(const char *text)
{
	struct phone_number parsed;

	return phone_number_parse(&parsed, text) ? 0 : parsed.digits;
}

bool number_format(char e164[QUIPU_NUMBER_SIZE], uint64_t number)
{
	char text[24];
	bool valid;

	snprintf(text, sizeof text, "+%" PRIu64, number);
	valid = number && number_parse(text) == number;
	*e164 = 0;
	if (valid)
		memcpy(e164, text, strlen(text) + 1);
	return valid;
}

struct number_record number_record_load(struct quipu *q, uint64_t account)
{
	struct number_record r;
	struct buf b = BUF_INIT;

	if (db_value_get(q->db, DB_VALUE_NUMBER, account, &b) ||
	    !number_record_get(&r, b.data, b.len))
		r = (struct number_record){ 0 };
	prim_wipe_buf(&b);
	return r;
}

static uint64_t visible_number(struct quipu *q, const struct number_record *r)
{
	return clock_wall_ms(q->clock) < r->checked_ms + PROOF_LIFETIME_MS ? r->proven : 0;
}

void number_record_store(struct quipu *q, uint64_t account, const struct number_record *r)
{
	const struct number_record old = number_record_load(q, account);
	struct buf b = BUF_INIT;

	if (r)
		number_record_put(&b, r);
	db_value_put(q->db, DB_VALUE_NUMBER, account, b.data, b.len);
	prim_wipe_buf(&b);
	if (visible_number(q, &old) != (r ? visible_number(q, r) : 0))
		runtime_emit_change(q, QUIPU_EVENT_PROFILE, account);
}

static void append_entry(void *entries, uint64_t account, struct bytes value)
{
	struct number_entry entry = { .account = account };

	if (number_record_get(&entry.record, value.data, value.len))
		buf_put(entries, &entry, sizeof entry);
}

void number_record_list(struct quipu *q, struct buf *entries)
{
	db_value_each(q->db, DB_VALUE_NUMBER, append_entry, entries);
}

uint64_t number_in_account_state(struct quipu *q, uint64_t account)
{
	uint8_t key[8];
	const struct crdt_entry *entry = crdt_find(runtime_account_state(q), CRDT_NUMBER,
						   crdt_conversation_key(key, account));

	return entry && entry->value.len == 8 ? get_be64(entry->value.data) : 0;
}

uint64_t number_resolve(struct quipu *q, uint64_t number)
{
	uint64_t account = number_in_account_state(q, q->account) == number ? q->account : 0;
	struct buf entries = BUF_INIT;

	number_record_list(q, &entries);
	for (size_t at = 0; at < entries.len && !account; at += sizeof(struct number_entry)) {
		const struct number_entry *entry = (const void *)(entries.data + at);

		if (visible_number(q, &entry->record) == number)
			account = entry->account;
	}
	prim_wipe_buf(&entries);
	return number ? account : 0;
}

bool quipu_get_number(struct quipu *q, uint64_t account, char e164[QUIPU_NUMBER_SIZE])
{
	struct number_record r;

	*e164 = 0;
	if (is_group_id(account) || runtime_enter(q, RUNTIME_ACCOUNT, NULL))
		return false;
	r = number_record_load(q, account);
	number_format(e164, account == q->account ? number_in_account_state(q, account) :
						    visible_number(q, &r));
	runtime_leave(q, QUIPU_OK, NULL);
	return *e164;
}
