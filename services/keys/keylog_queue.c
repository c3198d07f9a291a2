/* Decides where a change of an account's keys is logged, and applies the commands of the relay
 * (keylog_relay.h).
 *
 * T_KEYLOG_QUEUE maps an account to the epoch that its key log must reach. It has at most one row
 * per account. The row "length" counts them. */
#include "services/keys/keylog_queue.h"
#include "base/codec/big_endian.h"
#include "base/minmax.h"
#include "services/events.h"
#include "services/keys/keylog.h"
#include "services/keys/keymap.h"
#include "services/keys/keys.h"

uint32_t keylog_epoch(struct fsm *m, uint64_t account)
{
	struct keylog_entry e;
	uint8_t path[SHA256_LEN];

	keymap_path(account, path);
	if (!keymap_store_find(m, path, &e))
		return 0;
	return keymap_is_empty(e.list) ? KEYS_EPOCH_ERASED : e.epoch;
}

/* An erasure follows whichever entry is the latest, because it has deleted the unlogged lists. No
 * client has accepted those, as they never had a proof. */
static bool append_if_next(struct fsm *m, uint64_t account, uint32_t epoch, const uint8_t *list)
{
	uint32_t logged = keylog_epoch(m, account);

	if (logged == KEYS_EPOCH_ERASED || (epoch != KEYS_EPOCH_ERASED && epoch != logged + 1))
		return false;
	keylog_store_add(m, account, logged + 1, epoch == KEYS_EPOCH_ERASED ? NULL : list);
	return true;
}

static bool holds_log(const struct fsm *m, uint64_t account)
{
	return !m->initial_shards || keylog_shard(account, m->initial_shards) == m->shard;
}

uint64_t keylog_queue_length(struct fsm *m)
{
	const uint8_t *row = row_get(m->store, T_KEYLOG_QUEUE, "length", 6, NULL);

	return row ? get_u64(row) : 0;
}

static void set_queue_length(struct fsm *m, uint64_t length)
{
	put_u64(row_put(m->store, T_KEYLOG_QUEUE, "length", 6, 8), length);
}

void keylog_enqueue(struct fsm *m, uint64_t account, uint32_t epoch)
{
	uint8_t key[8], *row;
	uint32_t queued;

	put_be64(key, account);
	row = row_put(m->store, T_KEYLOG_QUEUE, key, sizeof key, 4);
	queued = get_u32(row);
	put_u32(row, (uint32_t)max_u64(queued, epoch));
	if (!queued)
		set_queue_length(m, keylog_queue_length(m) + 1);
	m->events |= EVENT_KEYLOG_QUEUED;
}

/* After a slot has moved back, the log can still lack a list that another shard accepted. */
void keylog_publish(struct fsm *m, uint64_t account, uint32_t epoch, const uint8_t *list)
{
	if (!holds_log(m, account) || !append_if_next(m, account, epoch, list))
		keylog_enqueue(m, account, epoch);
}

OP_HANDLER(keys_log_append)
{
	if (!holds_log(m, req->account))
		return ST_BAD_REQUEST;
	append_if_next(m, req->account, req->epoch, req->list_hash);
	res->epoch = keylog_epoch(m, req->account);
	return ST_OK;
}

OP_HANDLER(keys_log_dequeue)
{
	struct keys_logged logged;

	for (struct bytes list = req->accounts; keys_logged_next(&list, &logged);) {
		const uint8_t *row;
		uint8_t key[8];

		put_be64(key, logged.account);
		row = row_get(m->store, T_KEYLOG_QUEUE, key, sizeof key, NULL);
		if (!row || get_u32(row) > logged.epoch)
			continue;
		row_del(m->store, T_KEYLOG_QUEUE, key, sizeof key);
		set_queue_length(m, keylog_queue_length(m) - 1);
	}
	return ST_OK;
}
