/* Compares the histories of a shard's replicas after a disk has gone back in time. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "consensus/replica/conflict.h"
#include "consensus/replica/discarded.h"
#include "consensus/replica/replica.h"
#include "consensus/replica/reversion.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define REQUEST_MS 300
#define DISPUTE_ELECTIONS 3
#define DISPUTE_MS 10000 /* longer than the interval between the elections of a stuck shard */

struct comparison {
	struct node_set compatible;
	struct node_set asked; /* in the current period of REQUEST_MS */
	uint64_t dispute_since_ms, dispute_until_ms;
	bool position_sent;
	/* The end of the log when the first position was sent, while that entry is unapplied;
	 * otherwise 0. Until then, the comparison is repeated whenever the applied index has moved
	 * on from compared_index. */
	uint64_t unapplied_index, compared_index;
};

struct conflict_checker {
	struct node *node;
	struct comparison *shards; /* SHARDS_MAX of them; NULL until there is a reason to compare */
	uint64_t request_ms, dispute_until_ms;
};

struct position {
	uint64_t current_term, index, term, records;
	const uint8_t *root;
};

static struct conflict_checker *state_of(const struct node *n)
{
	return node_modules(n)->conflict_checker;
}

static void start_comparing(struct conflict_checker *checker)
{
	if (!checker->shards)
		checker->shards = xcalloc(SHARDS_MAX, sizeof *checker->shards);
}

void conflict_check_all(struct node *n)
{
	free(state_of(n)->shards);
	state_of(n)->shards = NULL;
	start_comparing(state_of(n));
}

void conflict_suspect(struct shard *s, uint64_t peer)
{
	start_comparing(state_of(s->node));
	node_set_remove(&state_of(s->node)->shards[s->id].compatible, peer);
}

bool conflict_is_undecided(const struct node *n)
{
	return node_now_ms(n) < state_of(n)->dispute_until_ms;
}

void conflict_found(struct shard *s)
{
	struct err cause;

	log_event(LOG_ERROR, "history_conflict", "shard=%u records=%" PRIu64, s->id, s->log_end);
	err_set(&cause, ERR_FAULTY,
		"the replica has acknowledged records that the leader lacks; its files are kept");
	reversion_suspect_log(s);
	discarded_save_suspects(s);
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
	bool found = discarded_is_saving(n);

	for (uint32_t i = 0; i < node_shard_count(n); i++)
		found |= replica_keeps_files(node_shard(n, i));
	disk->ops->list(disk, CONFLICTS_DIR, on_file, &found, NULL); /* it need not exist */
	return found;
}

/* ---- Positions --------------------------------------------------------------------------- */

static void put_position(struct buf *out, struct shard *s)
{
	struct comparison *state = &state_of(s->node)->shards[s->id];
	struct store *store = shard_store(s);
	struct raft_group_info info;

	raft_group_info(s->group, &info);
	if (!state->position_sent && info.last_index > store_meta(store)->applied_index) {
		state->unapplied_index = info.last_index;
		state->compared_index = store_meta(store)->applied_index;
	}
	state->position_sent = true;
	buf_u64(out, info.term);
	buf_u64(out, store_meta(store)->applied_index);
	buf_u64(out, store_meta(store)->applied_term);
	buf_u64(out, store_meta(store)->next_offset);
	store_root(store, buf_extend(out, sizeof(tlog_hash)));
}

static void get_position(struct position *p, struct cursor *c)
{
	p->current_term = cursor_u64(c);
	p->index = cursor_u64(c);
	p->term = cursor_u64(c);
	p->records = cursor_u64(c);
	p->root = cursor_bytes(c, sizeof(tlog_hash));
}

/* A root that retention has made unavailable counts as matching. */
static bool has_records(struct store *store, const struct position *p)
{
	struct tree_reader tree = store_tree_reader(store);
	tlog_hash own;

	if (!p->records || p->records > store_meta(store)->next_offset)
		return !p->records;
	tlog_root(p->records, tree_read, &tree, own);
	return tree.missing || !memcmp(own, p->root, sizeof own);
}

/* Returns true if this replica can tell that the position is not part of its history. */
static bool excludes(struct shard *s, const struct position *p)
{
	struct store *store = shard_store(s);
	struct raft_group_info info;

	raft_group_info(s->group, &info);
	if (p->index <= store_meta(store)->applied_index)
		return raft_group_excludes(s->group, p->index, p->term) || !has_records(store, p);
	/* A leader has every committed entry (the Leader Completeness Property of Raft). */
	return info.role == RAFT_GROUP_LEADER && info.term >= p->current_term &&
	       (p->index > info.last_index || raft_group_excludes(s->group, p->index, p->term));
}

/* Returns true if the shard continues with the history of this replica: it leads, and a majority of
 * the voters has acknowledged all that it has applied. */
static bool prevails(struct shard *s)
{
	const struct comparison *state = &state_of(s->node)->shards[s->id];
	struct raft_group_info info;
	unsigned support = 0;

	raft_group_info(s->group, &info);
	for (unsigned i = 0; i < info.n_voters; i++)
		support += info.voters[i] == node_id(s->node) ||
			   (node_set_has(&state->compatible, info.voters[i]) &&
			    info.match[i] >= info.applied_index);
	return info.role == RAFT_GROUP_LEADER && 2 * support > info.n_voters &&
	       !state->unapplied_index;
}

/* A position covers only applied entries. Raft takes the rest of the log for the leader's if the
 * term was used twice, so the comparison is repeated while that rest is being applied. */
static void repeat_if_applied(struct comparison *state, struct shard *s)
{
	struct raft_group_info info;
	uint64_t applied_index;

	if (!state->unapplied_index || !shard_is_healthy(s))
		return;
	applied_index = store_meta(shard_store(s))->applied_index;
	if (applied_index == state->compared_index)
		return;
	state->compared_index = applied_index;
	raft_group_info(s->group, &info);
	if (applied_index >= state->unapplied_index || applied_index == info.last_index)
		state->unapplied_index = 0;
	state->compatible = state->asked = (struct node_set){ 0 };
	if (s->leader) /* at once, since the response to an older request may be under way */
		conflict_is_compatible(s, s->leader);
}

/* ---- Messages ---------------------------------------------------------------------------- */

bool conflict_is_compatible(struct shard *s, uint64_t peer)
{
	struct conflict_checker *checker = state_of(s->node);
	struct buf *msg;

	if (!checker->shards || peer == node_id(s->node) ||
	    node_set_has(&checker->shards[s->id].compatible, peer))
		return true;
	if (!shard_is_healthy(s) || !node_can_send(s->node, peer) ||
	    node_set_has(&checker->shards[s->id].asked, peer))
		return false;
	node_set_add(&checker->shards[s->id].asked, peer);
	msg = node_message_begin(s->node, MSG_PREFIX_REQUEST);
	buf_u32(msg, s->id);
	put_position(msg, s);
	node_message_send(s->node, peer);
	return false;
}

static void on_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct conflict_checker *checker = arg;
	struct shard *s = node_find_shard(checker->node, cursor_u32(c));
	struct position position;
	struct buf *msg;
	bool conflict;

	get_position(&position, c);
	if (!cursor_done(c)) {
		node_log_malformed(peer, MSG_PREFIX_REQUEST);
		return;
	}
	start_comparing(checker);
	if (!s || !shard_is_healthy(s))
		return;
	repeat_if_applied(&checker->shards[s->id], s);
	conflict = excludes(s, &position);
	if (conflict)
		conflict_suspect(s, peer);
	msg = node_message_begin(s->node, MSG_PREFIX_RESPONSE);
	buf_u32(msg, s->id);
	buf_u8(msg, conflict);
	buf_u8(msg, prevails(s));
	put_position(msg, s);
	node_message_send(s->node, peer);
	/* An idle leader learns only in this way which replicas support it. */
	FOREACH_NODE(id, node_connected_nodes(s->node))
		if (node_leads(s->node, s->id))
			conflict_is_compatible(s, id);
}

/* The shard has no leader, and a replica has another history. If that lasts, the shard needs the
 * vote of the reverted replica. But if one side has all records of both, that vote could lose some,
 * while an operator can keep them all. Only the side with more records can tell. */
static void on_disputed(struct shard *s, const struct position *p)
{
	struct conflict_checker *checker = state_of(s->node);
	struct comparison *state = &checker->shards[s->id];
	uint64_t now_ms = node_now_ms(s->node), records = store_meta(shard_store(s))->next_offset;

	if (now_ms >= state->dispute_until_ms)
		state->dispute_since_ms = now_ms;
	checker->dispute_until_ms = state->dispute_until_ms = now_ms + DISPUTE_MS;
	if (now_ms <
	    state->dispute_since_ms + DISPUTE_ELECTIONS * node_config(s->node)->election_ms)
		return;
	if (records < p->records || (records > p->records && has_records(shard_store(s), p)))
		return;
	buf_u32(node_message_begin(s->node, MSG_DISPUTE), s->id);
	FOREACH_NODE(id, node_connected_nodes(s->node))
		node_message_send(s->node, id);
}

static void on_response(void *arg, uint64_t peer, struct cursor *c)
{
	struct conflict_checker *checker = arg;
	struct shard *s = node_find_shard(checker->node, cursor_u32(c));
	bool conflict = cursor_u8(c), peer_prevails = cursor_u8(c);
	struct position position;

	get_position(&position, c);
	if (!cursor_done(c)) {
		node_log_malformed(peer, MSG_PREFIX_RESPONSE);
		return;
	}
	if (!s || !shard_is_healthy(s) || !checker->shards)
		return;
	if (!conflict && !excludes(s, &position)) {
		node_set_add(&checker->shards[s->id].compatible, peer);
		return;
	}
	conflict_suspect(s, peer);
	if (peer_prevails)
		conflict_found(s);
	else if (!s->leader)
		on_disputed(s, &position);
}

static void on_dispute(void *arg, uint64_t peer, struct cursor *c)
{
	struct conflict_checker *checker = arg;
	struct shard *s = node_find_shard(checker->node, cursor_u32(c));

	if (!cursor_done(c)) {
		node_log_malformed(peer, MSG_DISPUTE);
		return;
	}
	start_comparing(checker);
	if (s)
		replica_reinstate(s);
}

/* An idle shard has no Raft messages that would start the comparison. */
static void on_tick(void *arg, uint64_t now_ms)
{
	struct conflict_checker *checker = arg;

	if (!checker->shards || now_ms < checker->request_ms)
		return;
	checker->request_ms = now_ms + REQUEST_MS;
	for (uint32_t i = 0; i < node_shard_count(checker->node); i++) {
		struct shard *s = node_shard(checker->node, i);

		checker->shards[i].asked = (struct node_set){ 0 };
		repeat_if_applied(&checker->shards[i], s);
		if (s->leader)
			conflict_is_compatible(s, s->leader);
	}
}

static void on_close(void *arg)
{
	struct conflict_checker *checker = arg;

	free(checker->shards);
	free(checker);
}

struct conflict_checker *conflict_checker_create(struct node *n)
{
	static const struct subsystem_ops ops = { .tick = on_tick, .close = on_close };
	struct conflict_checker *checker = xcalloc(1, sizeof *checker);

	checker->node = n;
	node_register(n, &ops, checker);
	node_register_message(n, MSG_PREFIX_REQUEST, on_request, checker);
	node_register_message(n, MSG_PREFIX_RESPONSE, on_response, checker);
	node_register_message(n, MSG_DISPUTE, on_dispute, checker);
	return checker;
}
