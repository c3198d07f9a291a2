/* Stores the tree head that this device has pinned for each key transparency log.
 * driver/transparency.c verifies new ones. */
#include "base/alloc.h"
#include "client/sessions/key_log.h"
#include "client/sessions/peers.h"

#include <stdlib.h>

#define ROW_VERSION 1
#define ROW_LEN (1 + SIGN_PUBLIC_LEN + 16 + 4 + 8 + SHA256_LEN + 8)

struct keylog_head *key_log_head(const struct session_manager *m, uint64_t account)
{
	return m->log->shards ? map_get(&m->log->heads, 1 + keylog_shard(account, m->log->shards)) :
				NULL;
}

/* ID of the row that holds the day on which this account's log entry was last checked. */
#define MONITOR_ROW (1ull << 32)
/* ID of the row whose presence sets pin_lost. */
#define PIN_LOST_ROW (MONITOR_ROW + 1)

const struct keylog_head *sessions_key_log_head(const struct session_manager *m, uint64_t account,
						const uint8_t **key)
{
	*key = m->log->key;
	return key_log_head(m, account);
}

void key_log_pin(struct session_manager *m, const struct keylog_head *head)
{
	struct keylog_head *h = map_get(&m->log->heads, 1 + head->shard);
	struct buf b = BUF_INIT;

	if (!h) {
		h = xmalloc(sizeof *h);
		map_put(&m->log->heads, 1 + head->shard, h);
	}
	*h = *head;
	m->log->shards = head->shards;
	buf_u8(&b, ROW_VERSION);
	buf_put(&b, m->log->key, sizeof m->log->key);
	buf_put(&b, h->cluster, sizeof h->cluster);
	buf_u32(&b, h->shards);
	buf_u64(&b, h->size);
	buf_put(&b, h->root, sizeof h->root);
	buf_u64(&b, h->time_s);
	sessions_row_put(m, KEYSTORE_KEY_LOG, h->shard, 0, b.data, b.len);
	buf_release(&b);
}

void key_log_record_monitoring(struct session_manager *m)
{
	uint8_t day[8];

	m->log->monitored_day = sessions_now_ms(m) / DAY_MS;
	put_u64(day, m->log->monitored_day);
	sessions_row_put(m, KEYSTORE_KEY_LOG, MONITOR_ROW, 0, day, sizeof day);
}

void key_log_on_row_lost(struct session_manager *m, uint64_t id)
{
	if (id != MONITOR_ROW)
		sessions_row_put(m, KEYSTORE_KEY_LOG, PIN_LOST_ROW, 0, "", 1);
}

static int load_head(struct session_manager *m, uint32_t shard, const struct buf *row)
{
	struct cursor c = cursor_of(row->data, row->len);
	struct keylog_head *h;

	if (row->len != ROW_LEN || cursor_u8(&c) != ROW_VERSION)
		return ERR_VERSION;
	h = xcalloc(1, sizeof *h);
	cursor_copy(&c, m->log->key, sizeof m->log->key);
	cursor_copy(&c, h->cluster, sizeof h->cluster);
	h->shard = shard;
	m->log->shards = h->shards = cursor_u32(&c);
	h->size = cursor_u64(&c);
	cursor_copy(&c, h->root, sizeof h->root);
	h->time_s = cursor_u64(&c);
	map_put(&m->log->heads, 1ull + shard, h);
	return 0;
}

int key_log_load(struct session_manager *m, uint64_t shard)
{
	struct buf b = BUF_INIT;
	int rv = sessions_row_get(m, KEYSTORE_KEY_LOG, shard, 0, &b);

	if (!rv && shard < MONITOR_ROW)
		rv = load_head(m, (uint32_t)shard, &b);
	else if (!rv && shard == MONITOR_ROW && b.len == 8)
		m->log->monitored_day = get_u64(b.data);
	else if (!rv && shard == PIN_LOST_ROW)
		m->log->pin_lost = true;
	buf_release(&b);
	return rv;
}

void key_log_free(struct session_manager *m)
{
	struct keylog_head *h;

	while ((h = map_any(&m->log->heads))) {
		map_del(&m->log->heads, 1 + h->shard);
		free(h);
	}
	map_release(&m->log->heads);
}

int sessions_key_log_reset(struct session_manager *m, struct err *e)
{
	MAP_FOREACH(slot, &m->log->heads)
		sessions_row_put(m, KEYSTORE_KEY_LOG, slot->key - 1, 0, NULL, 0);
	sessions_row_put(m, KEYSTORE_KEY_LOG, PIN_LOST_ROW, 0, NULL, 0);
	m->log->pin_lost = false;
	key_log_free(m);
	map_init(&m->log->heads);
	m->log->shards = 0;
	MAP_FOREACH(slot, &m->peers) {
		struct sessions_peer *peer = slot->val;

		peer->recheck_proof = true;
		peer->gossip_day = 0;
		if (!(peer->flags & PEER_FLAG_FORKED))
			continue;
		peer->flags &= (uint8_t)~PEER_FLAG_FORKED;
		if (peer->has_list)
			peers_store_entry(m, peer);
	}
	return m->cfg.store->ops->sync(m->cfg.store, e);
}

void key_log_attach_head(const struct session_manager *m, uint64_t to, struct content *c)
{
	const struct keylog_head *h = is_group_id(to) ? NULL : key_log_head(m, to);

	if (!h || !h->size || content_class(c->kind) != CLASS_MESSAGE)
		return;
	c->head_size = h->size;
	memcpy(c->head_root, h->root, sizeof c->head_root);
}

/* Compares the shards that the IDs mapped to when the cluster was created. Resharding may have
 * moved them since, but a client does not know the current mapping. Until the first log is pinned,
 * everything counts as one shard. */
bool key_log_same_shard(const struct session_manager *m, uint64_t a, uint64_t b)
{
	return !m->log->shards ||
	       keylog_shard(a, m->log->shards) == keylog_shard(b, m->log->shards);
}
