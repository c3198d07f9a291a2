/* Executes the operations of the key transparency log that run in the shard of a label's account or
 * number, which is the source of its values. */
#include "services/account/account_fsm.h"
#include "services/account/device_list_rows.h"
#include "services/account/keylog_queue.h"
#include "services/auth/auth.h"
#include "services/auth/discovery.h"
#include "services/keys/keys.h"

#include <string.h>

uint64_t keys_label_shard_key(const char *text)
{
	struct keylog_label label;

	if (!keylog_label_parse(&label, text))
		return 1; /* the handler rejects it */
	return label.kind == KEYLOG_ACCOUNT ? keylog_label_account(&label) :
					      auth_number_shard_key(label.id);
}

static bool parse_source_label(struct keylog_label *label, const char *text)
{
	return keylog_label_parse(label, text) && label->kind != KEYLOG_OPRF_KEY;
}

/* Every list is logged, in order. An erasure follows whichever version is the latest, because it
 * has deleted the unlogged lists. No client has accepted those, as they never had a proof. */
static void compare_account(struct fsm *m, uint64_t account, const struct keys_logged *logged,
			    struct keys_log_compare_response *res)
{
	const struct account_row *row = account_get_row(m, account);
	const uint8_t *list;
	uint32_t len;

	if (row && row->flags & ACCOUNT_ERASED) {
		res->behind = !keymap_is_empty(logged->value);
		return;
	}
	list = device_list_row(m, account, logged->versions + 1, &len);
	res->behind = list != NULL;
	if (list)
		sha256(list, len, res->next);
}

static void compare_number(struct fsm *m, const uint8_t tag[16], const struct keys_logged *logged,
			   struct keys_log_compare_response *res)
{
	const uint8_t *entry = auth_directory_find(m, tag);

	if (entry)
		sha256(entry, AUTH_BUCKET_ENTRY_SIZE, res->next);
	res->behind = memcmp(res->next, logged->value, SHA256_LEN) != 0;
}

static void put_lists(struct fsm *m, uint64_t account, uint32_t first, uint32_t last,
		      struct buf *out)
{
	for (uint32_t i = 0; first && i < KEYLOG_RECORDS_MAX && first + i <= last; i++) {
		uint32_t len;
		const uint8_t *list = device_list_row(m, account, first + i, &len);

		if (!list)
			break;
		keys_signed_list_put(out, &(struct keys_signed_list){ { list, len } });
	}
}

OP_HANDLER(keys_log_compare)
{
	struct keylog_label label;

	if (!parse_source_label(&label, req->label))
		return ST_BAD_REQUEST;
	res->queued = keylog_is_queued(m, req->label);
	if (label.kind == KEYLOG_NUMBER) {
		compare_number(m, label.id, &req->logged, res);
		return ST_OK;
	}
	compare_account(m, keylog_label_account(&label), &req->logged, res);
	put_lists(m, keylog_label_account(&label), req->first, req->logged.versions, &ctx->scratch);
	res->lists = buf_bytes(&ctx->scratch);
	return ST_OK;
}

OP_HANDLER(keys_log_enqueue)
{
	struct keylog_label label;

	if (!parse_source_label(&label, req->label))
		return ST_BAD_REQUEST;
	keylog_enqueue(m, label);
	return ST_OK;
}

OP_HANDLER(keys_log_dequeue)
{
	struct keys_queued queued;

	for (struct bytes list = req->labels; keys_queued_next(&list, &queued);)
		keylog_dequeue(m, queued.label, queued.serial);
	return ST_OK;
}
