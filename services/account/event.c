/* Appends unencrypted server events, such as "prekeys-low", to an inbox. */
#include "base/assert.h"
#include "base/crypto/hash.h"
#include "base/proto/message_class.h"
#include "services/account/account_fsm.h"

/* The account must exist. The event takes the next inbox sequence number (`last_n`). `kind` is its
 * name and `device` is the device that it concerns, or 0. `kind` and `payload` are not copied, and
 * must outlive the batch. */
void account_append_event(struct fsm *m, uint64_t account, uint32_t device, const char *kind,
			  const uint8_t nonce[16], const uint8_t *payload, uint32_t len)
{
	struct record *rec = fsm_add_record(m, RECORD_DIRECTORY, nonce);
	struct account_row *row = account_get_row(m, account);
	uint8_t nonce_hash[SHA256_LEN];

	AN(row);
	row->last_n++;
	row_dirty(m->store, row);
	rec->cls = CLASS_EVENT;
	rec->key = rec->sender = account;
	rec->n = row->last_n;
	rec->device = device;
	/* The nonce salts the Merkle leaf and must stay secret, so the message ID is its hash. */
	sha256(nonce, 16, nonce_hash);
	memcpy(rec->mid, nonce_hash, 16);
	rec->headers = (const uint8_t *)kind;
	rec->headers_len = (uint32_t)strlen(kind);
	rec->payload = payload;
	rec->payload_len = len;
	services_record_appended(m, row->flags, rec->offset);
}
