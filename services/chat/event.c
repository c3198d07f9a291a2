/* What the server itself puts into an inbox: class 7, no ciphertext. */
#include "base/assert.h"
#include "base/crypto/hash.h"
#include "services/chat/chat_impl.h"

void machine_event(struct machine *m, uint64_t account, uint32_t device, const char *kind,
		   const uint8_t nonce[16], const uint8_t *payload, uint32_t len)
{
	struct record *rec = &m->recs[m->n_recs];
	uint8_t *row = machine_account(m, account), id[SHA256_LEN];

	AN(row && m->n_recs < MACHINE_RECORDS_MAX);
	put_u64(row + A_LAST_N, get_u64(row + A_LAST_N) + 1);
	row_dirty(m->store, row);
	memset(rec, 0, sizeof *rec);
	rec->kind = RECORD_DIRECTORY;
	rec->cls = 7;
	rec->offset = store_meta(m->store)->next_offset + m->n_recs;
	rec->time_ms = m->time_ms;
	rec->lamport = machine_clock(m) + 1;
	rec->key = rec->sender = account;
	rec->n = get_u64(row + A_LAST_N);
	rec->device = device;
	/* The nonce itself stays a secret of the leaf. */
	sha256(nonce, 16, id);
	memcpy(rec->mid, id, 16);
	rec->headers = (const uint8_t *)kind;
	rec->headers_len = (uint32_t)strlen(kind);
	memcpy(rec->nonce, nonce, 16);
	rec->payload = payload;
	rec->payload_len = len;
	m->n_recs++;
	if (get_u32(row + A_FLAGS) & ACCOUNT_PUSH)
		machine_wake_due(m, rec->offset);
}
