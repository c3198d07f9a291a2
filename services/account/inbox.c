/* Numbers the records of an inbox, and appends unencrypted server events such as "prekeys-low". */
#include "base/assert.h"
#include "base/crypto/hash.h"
#include "base/proto/message_class.h"
#include "log/store/row_format.h"
#include "services/account/account_fsm.h"

/* The floor exceeds the end of the inbox only if the key of its index row is corrupt. */
static const struct account_row *checked_row(struct fsm *m, uint64_t account, uint64_t inbox_end)
{
	const struct account_row *row = account_get_row(m, account);

	AN(row);
	if (row->floor > inbox_end)
		store_report_missing_row(m->store, T_STORE_INBOX_INDEX);
	return row;
}

uint64_t account_unacknowledged(struct fsm *m, uint64_t account)
{
	uint64_t end = account_inbox_end(m, account);

	return end - checked_row(m, account, end)->floor;
}

uint64_t account_inbox_append(struct fsm *m, uint64_t account, uint64_t offset)
{
	uint64_t n = store_key_assign(m->store, account);

	services_record_appended(m, checked_row(m, account, n - 1)->flags, offset);
	return n;
}

/* The account must exist. The event takes the next inbox sequence number. `kind` is its
 * name and `device` is the device that it concerns, or 0. `kind` and `payload` are not copied, and
 * must outlive the batch. */
void account_append_event(struct fsm *m, uint64_t account, uint32_t device, const char *kind,
			  const uint8_t nonce[16], const uint8_t *payload, uint32_t len)
{
	struct record *rec = fsm_add_record(m, RECORD_DIRECTORY, nonce);
	uint8_t nonce_hash[SHA256_LEN];

	rec->cls = CLASS_EVENT;
	rec->key = rec->sender = account;
	rec->n = account_inbox_append(m, account, rec->offset);
	rec->device = device;
	/* The nonce salts the Merkle leaf and must stay secret, so the message ID is its hash. */
	sha256(nonce, 16, nonce_hash);
	memcpy(rec->mid, nonce_hash, 16);
	rec->headers = (const uint8_t *)kind;
	rec->headers_len = (uint32_t)strlen(kind);
	rec->payload = payload;
	rec->payload_len = len;
}
