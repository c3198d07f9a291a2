/* The phone numbers of other accounts in the device database. client/account/numbers.c verifies
 * them. Here a number is the integer of its E.164 digits, and 0 stands for none. */
#ifndef QUIPU_CLIENT_CONTACTS_NUMBER_STORE_H
#define QUIPU_CLIENT_CONTACTS_NUMBER_STORE_H

#include "client/runtime/runtime.h"

#define TABLE "client/contacts/number_store.tbl"
#include "base/codec/schema_declare.inc"

/* An account without a record yields zeros. */
struct number_record number_record_load(struct quipu *q, uint64_t account);
/* Deletes the record if `r` is NULL. Emits QUIPU_EVENT_PROFILE if the visible number changes. */
void number_record_store(struct quipu *q, uint64_t account, const struct number_record *r);

struct number_entry {
	uint64_t account;
	struct number_record record;
};
/* Appends a struct number_entry for each record. */
void number_record_list(struct quipu *q, struct buf *entries);

/* Returns the account's entry in CRDT_NUMBER. */
uint64_t number_in_account_state(struct quipu *q, uint64_t account);
/* Returns the account for which quipu_get_number() yields this number, or 0. */
uint64_t number_resolve(struct quipu *q, uint64_t number);

/* Writes a number in E.164 format. Returns false, having written "", if it is not valid. */
bool number_format(char e164[QUIPU_NUMBER_SIZE], uint64_t number);
/* Returns the number in a text in international format, or 0. */
uint64_t number_parse(const char *text);

#endif
