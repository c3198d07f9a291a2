/* Compares each follower's records with its leader's after a disk has gone back in time. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "consensus/replica/conflict.h"
#include "consensus/replica/replica.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define REQUEST_MS 500

struct conflict_checker {
	struct node *node;
	bool any_pending, pending[SHARDS_MAX];
	uint64_t request_ms;
};

void conflict_check_all(struct node *n)
{
	struct conflict_checker *checker = node_modules(n)->conflict_checker;

	checker->any_pending = true;
	for (uint32_t i = 0; i < node_shard_count(n); i++)
		checker->pending[i] = shard_is_healthy(node_shard(n, i));
}

bool conflict_check_is_pending(const struct shard *s)
{
	return node_modules(s->node)->conflict_checker->pending[s->id];
}

void conflict_found(struct shard *s)
{
	struct err cause;

	log_event(LOG_ERROR, "history_conflict", "shard=%u records=%" PRIu64, s->id, s->log_end);
	err_set(&cause, ERR_FAULTY,
		"the replica has acknowledged records that the leader lacks; its files are kept");
	replica_give_up(s, &cause);
	if (replica_state_lost(s))
		replica_keep_files(s);
	else /* It is retiring, or has no other replica. */
		shard_fail(s, FAULT_RAFT, &cause);
}

static void on_file(void *found, const char *name, bool is_dir)
{
	(void)name;
	*(bool *)found |= !is_dir;
}

bool conflict_files_exist(struct node *n)
{
	struct disk *disk = node_env(n)->disk;
	bool found = false;

	for (uint32_t i = 0; i < node_shard_count(n); i++)
		found |= replica_keeps_files(node_shard(n, i));
	disk->ops->list(disk, CONFLICTS_DIR, on_file, &found, NULL); /* it need not exist */
	return found;
}

/* ---- The leader -------------------------------------------------------------------------- */

/* A root that retention has made unavailable counts as matching. */
static bool has_prefix(struct store *store, uint64_t records, const uint8_t *root)
{
	struct tree_reader tree = store_tree_reader(store);
	tlog_hash own;

	if (records > store_meta(store)->next_offset)
		return false;
	tlog_root(records, tree_read, &tree, own);
	return !records || tree.missing || !memcmp(own, root, sizeof own);
}

static void on_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct conflict_checker *checker = arg;
	struct shard *s = node_find_shard(checker->node, cursor_u32(c));
	uint64_t term = cursor_u64(c), index = cursor_u64(c), records = cursor_u64(c);
	const uint8_t *root = cursor_bytes(c, sizeof(tlog_hash));
	struct raft_group_info info;
	struct buf *msg;
	bool conflict;

	if (!cursor_done(c)) {
		node_log_malformed(peer, MSG_PREFIX_REQUEST);
		return;
	}
	if (!s || !shard_is_healthy(s))
		return;
	raft_group_info(s->group, &info);
	if (info.role != RAFT_GROUP_LEADER || info.term != term ||
	    (info.applied_index < index && index <= info.last_index))
		return;
	/* A leader has every committed entry (the Leader Completeness Property of Raft). */
	conflict = index > info.last_index || !has_prefix(shard_store(s), records, root);
	msg = node_message_begin(s->node, MSG_PREFIX_RESPONSE);
	buf_u32(msg, s->id);
	buf_u8(msg, conflict);
	node_message_send(s->node, peer);
}

/* ---- The follower ------------------------------------------------------------------------ */

static void send_request(struct shard *s)
{
	struct store *store = shard_store(s);
	struct buf *msg = node_message_begin(s->node, MSG_PREFIX_REQUEST);
	struct raft_group_info info;

	raft_group_info(s->group, &info);
	buf_u32(msg, s->id);
	buf_u64(msg, info.term);
	buf_u64(msg, store_meta(store)->applied_index);
	buf_u64(msg, store_meta(store)->next_offset);
	store_root(store, buf_extend(msg, sizeof(tlog_hash)));
	node_message_send(s->node, s->leader);
}

static void on_response(void *arg, uint64_t peer, struct cursor *c)
{
	struct conflict_checker *checker = arg;
	struct shard *s = node_find_shard(checker->node, cursor_u32(c));
	bool conflict = cursor_u8(c);

	if (!cursor_done(c)) {
		node_log_malformed(peer, MSG_PREFIX_RESPONSE);
		return;
	}
	if (!s || !checker->pending[s->id])
		return;
	checker->pending[s->id] = false;
	if (conflict && shard_is_healthy(s))
		conflict_found(s);
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct conflict_checker *checker = arg;
	struct node *n = checker->node;

	if (!checker->any_pending || now_ms < checker->request_ms)
		return;
	checker->request_ms = now_ms + REQUEST_MS;
	checker->any_pending = false;
	for (uint32_t i = 0; i < node_shard_count(n); i++) {
		struct shard *s = node_shard(n, i);

		/* A leader may not know yet that it has been replaced, so it stays pending. */
		checker->pending[i] &= shard_is_healthy(s);
		checker->any_pending |= checker->pending[i];
		if (checker->pending[i] && node_can_send(n, s->leader))
			send_request(s);
	}
}

struct conflict_checker *conflict_checker_create(struct node *n)
{
	static const struct subsystem_ops ops = { .tick = on_tick, .close = free };
	struct conflict_checker *checker = xcalloc(1, sizeof *checker);

	checker->node = n;
	node_register(n, &ops, checker);
	node_register_message(n, MSG_PREFIX_REQUEST, on_request, checker);
	node_register_message(n, MSG_PREFIX_RESPONSE, on_response, checker);
	return checker;
}
