/* Appends unencrypted server events, such as "prekeys-low", to an inbox. */
#include "base/assert.h"
#include "base/crypto/hash.h"
#include "base/proto/message_class.h"
#include "services/account/account_fsm.h"

/* The account must exist. The event takes the next inbox sequence number (A_LAST_N). `kind` is its
 * name and `device` is the device that it concerns, or 0. `kind` and `payload` are not copied, and
 * must outlive the batch. */
void account_append_event(struct fsm *m, uint64_t account, uint32_t device, const char *kind,
			  const uint8_t nonce[16], const uint8_t *payload, uint32_t len)
{
	struct record *rec = fsm_add_record(m, RECORD_DIRECTORY, nonce);
	uint8_t *row = account_get_row(m, account), nonce_hash[SHA256_LEN];

	AN(row);
	put_u64(row + A_LAST_N, get_u64(row + A_LAST_N) + 1);
	row_dirty(m->store, row);
	rec->cls = CLASS_EVENT;
	rec->key = rec->sender = account;
	rec->n = get_u64(row + A_LAST_N);
	rec->device = device;
	/* The nonce salts the Merkle leaf and must stay secret, so the message ID is its hash. */
	sha256(nonce, 16, nonce_hash);
	memcpy(rec->mid, nonce_hash, 16);
	rec->headers = (const uint8_t *)kind;
	rec->headers_len = (uint32_t)strlen(kind);
	rec->payload = payload;
	rec->payload_len = len;
	services_record_appended(m, get_u32(row + A_FLAGS), rec->offset);
}
