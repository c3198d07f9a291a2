/* Encodes, decodes and validates Raft messages. Messages that would trigger a known libraft bug
 * are filtered here; Bn refers to the list in docs/decisions/0003.
 *
 * After the message header comes the kind (u8), followed by these little-endian fields:
 *
 *   APPEND         term u64, prev u64, prev_term u64, commit u64, n u32,
 *                  n x (term u64, len u32), then the n payloads
 *   APPEND_RESULT  term u64, rejected u64, last u64
 *   VOTE           term u64, last u64, last_term u64, flags u8 (1 pre-vote, 2 disrupt leader)
 *   VOTE_RESULT    term u64, flags u8 (1 pre-vote, 2 granted)
 *   TIMEOUT_NOW    term u64, last u64, last_term u64
 *   PROBE          seq u64
 *   PROBE_RESULT   term u64, seq u64
 *   NEEDED         term u64, index u64
 *   JOINING        replica ID u64, index u64 and term u64 of the entry that added it, joins u8
 *   REMOVED        replica ID u64, the sender's applied index u64 and term u64
 *
 * Each RESULT ends with the sender's replica ID (u64). */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/server/logf.h"
#include "consensus/raft/raft_impl.h"
#include "consensus/transport/message_type.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define APPEND_ROW 12	    /* bytes per entry in an APPEND's table */
#define GROUP_HELD_MAX 1024 /* messages waiting for a vote's fsync */

/* An outgoing message that waits until the term and vote are durable. */
struct held_msg {
	struct list link;
	uint64_t peer;
	struct buf header;
	unsigned n;
	struct entry *entries[];
};

struct group_messages {
	struct buf out;	  /* the message that is being built */
	struct list held; /* until the term and vote are durable */
	unsigned n_held;
	char addr[24];		 /* sender of the message that libraft is handling */
	struct node_set lagging; /* peers that need a snapshot */
	bool report_match;	 /* report the match index on the next AppendEntries */
};

const struct group_peer *peer_view(const struct raft_group *g, uint64_t id)
{
	static const struct group_peer none;
	const struct group_peer *p = g->peers;

	while (p && p->id != id)
		p = p->next;
	return p ? p : &none;
}

struct group_peer *peer_get(struct raft_group *g, uint64_t id)
{
	struct group_peer **p = &g->peers;

	while (*p && (*p)->id != id)
		p = &(*p)->next;
	if (!*p) {
		*p = xcalloc(1, sizeof **p);
		(*p)->id = id;
	}
	return *p;
}

/* ---- Sending ----------------------------------------------------------------------------- */

static void msg_begin(struct raft_group *g, enum group_msg kind)
{
	buf_clear(&g->messages->out);
	buf_u8(&g->messages->out, MSG_RAFT);
	buf_u32(&g->messages->out, g->cfg.shard);
	buf_u8(&g->messages->out, (uint8_t)kind);
}

/* Sends g->messages->out, or holds it until the term and vote are durable. Returns false if the
 * message was dropped, which is safe because Raft retransmits. */
static bool msg_post(struct raft_group *g, uint64_t peer, struct entry *const *es, unsigned n)
{
	struct held_msg *h;
	unsigned i;

	if (!g->net)
		return false;
	if (!disk_is_writing_vote(g))
		return !g->net->ops->send(g->net, peer, g->messages->out.data, g->messages->out.len,
					  es, n);
	if (g->messages->n_held >= GROUP_HELD_MAX)
		return false;
	h = xcalloc(1, sizeof *h + n * sizeof(struct entry *));
	h->peer = peer;
	buf_put(&h->header, g->messages->out.data, g->messages->out.len);
	h->n = n;
	for (i = 0; i < n; i++)
		h->entries[i] = entry_ref(es[i]);
	list_append(&g->messages->held, &h->link);
	g->messages->n_held++;
	return true;
}

struct group_messages *msg_state_new(void)
{
	struct group_messages *messages = xcalloc(1, sizeof *messages);

	list_init(&messages->held);
	return messages;
}

static void held_free(struct held_msg *h)
{
	unsigned i;

	for (i = 0; i < h->n; i++)
		entry_unref(h->entries[i]);
	buf_release(&h->header);
	free(h);
}

void msg_held_flush(struct raft_group *g)
{
	struct list *it;

	while ((it = list_pop(&g->messages->held))) {
		struct held_msg *h = container_of(it, struct held_msg, link);

		if (!g->stopped)
			g->net->ops->send(g->net, h->peer, h->header.data, h->header.len,
					  h->entries, h->n);
		held_free(h);
	}
	g->messages->n_held = 0;
}

void msg_release(struct raft_group *g)
{
	struct list *it;

	while ((it = list_pop(&g->messages->held)))
		held_free(container_of(it, struct held_msg, link));
	for (struct group_peer *next; g->peers; g->peers = next) {
		next = g->peers->next;
		free(g->peers);
	}
	buf_release(&g->messages->out);
	free(g->messages);
}

/* Stores references to as many entries as fit into one message, and returns their number. */
static unsigned append_gather(struct raft_group *g, uint64_t index, unsigned n, struct entry **es)
{
	size_t bytes = 0;
	unsigned k = 0;

	if (n > RAFT_GROUP_INFLIGHT_MAX)
		n = RAFT_GROUP_INFLIGHT_MAX;
	while (k < n && bytes < GROUP_AE_BYTES_MAX) {
		struct entry *e = log_get(g, index + k);

		if (!e)
			break;
		if (k && bytes + e->len > GROUP_AE_BYTES_MAX) {
			entry_unref(e);
			break;
		}
		bytes += e->len;
		es[k++] = e;
	}
	return k;
}

static bool append_one(struct raft_group *g, uint64_t peer, const struct raft_append_entries *a,
		       struct entry *const *es, unsigned n)
{
	unsigned i;

	msg_begin(g, GM_APPEND);
	buf_u64(&g->messages->out, a->term);
	buf_u64(&g->messages->out, a->prev_log_index);
	buf_u64(&g->messages->out, a->prev_log_term);
	buf_u64(&g->messages->out, a->leader_commit);
	buf_u32(&g->messages->out, n);
	for (i = 0; i < n; i++) {
		buf_u64(&g->messages->out, es[i]->term);
		buf_u32(&g->messages->out, es[i]->len);
	}
	return msg_post(g, peer, es, n);
}

static void lag_report(struct raft_group *g, uint64_t peer, uint64_t index)
{
	node_set_add(&g->messages->lagging, peer);
	if (peer_view(g, peer)->lag_reported)
		return;
	peer_get(g, peer)->lag_reported = true;
	log_event(LOG_WARN, "follower_behind_journal", "shard=%u peer=%" PRIu64 " needs=%" PRIu64,
		  g->cfg.shard, peer, index);
}

/* Omits entries that were already sent in this term on this connection, which is reliable.
 * libraft would resend them to a slow follower at every heartbeat (B22). They are still resent
 * once per election timeout, in case the follower had no space for them. */
static void append_skip_sent(struct raft_group *g, uint64_t peer, struct raft_append_entries *a)
{
	struct group_peer *p = peer_get(g, peer);
	uint64_t end = a->prev_log_index + a->n_entries, term;

	if (p->sent_term != a->term || p->sent_upto <= a->prev_log_index ||
	    g->now_ms - p->sent_ms >= g->cfg.election_ms)
		return;
	if (end <= p->sent_upto) {
		a->n_entries = 0;
		return;
	}
	term = log_term(g, p->sent_upto);
	if (!term)
		return;
	a->n_entries = (unsigned)(end - p->sent_upto);
	a->prev_log_index = p->sent_upto;
	a->prev_log_term = term;
}

static void append_send(struct raft_group *g, uint64_t peer, const struct raft_append_entries *msg)
{
	struct group_peer *p = peer_get(g, peer);
	struct raft_append_entries a = *msg;
	struct entry *es[RAFT_GROUP_INFLIGHT_MAX];
	unsigned left, n, i;
	bool sent;

	if (!g->net || !g->net->ops->is_up(g->net, peer))
		return;
	if (a.n_entries)
		append_skip_sent(g, peer, &a);
	left = a.n_entries;
	/* Drop the duplicate empty messages that a full window produces (B15). */
	if (!left && p->ae_any && p->ae_ms == g->now_ms && p->ae_term == a.term &&
	    p->ae_prev == a.prev_log_index && p->ae_commit == a.leader_commit)
		return;
	do {
		n = left ? append_gather(g, a.prev_log_index + 1, left, es) : 0;
		if (left && !n)
			lag_report(g, peer, a.prev_log_index + 1);
		sent = append_one(g, peer, &a, es, n);
		p->ae_any = sent;
		p->ae_ms = g->now_ms;
		p->ae_term = a.term;
		p->ae_commit = a.leader_commit;
		if (n) {
			a.prev_log_index += n;
			a.prev_log_term = es[n - 1]->term;
			left -= n;
			if (sent) {
				p->sent_term = a.term;
				p->sent_upto = a.prev_log_index;
				p->sent_ms = g->now_ms;
			}
		} else {
			left = 0;
		}
		p->ae_prev = a.prev_log_index;
		for (i = 0; i < n; i++)
			entry_unref(es[i]);
	} while (left && sent);
}

static void put_append_result(struct raft_group *g, uint64_t term, uint64_t rejected, uint64_t last)
{
	msg_begin(g, GM_APPEND_RESULT);
	buf_u64(&g->messages->out, term);
	buf_u64(&g->messages->out, rejected);
	buf_u64(&g->messages->out, last);
	buf_u64(&g->messages->out, g->cfg.replica_id);
}

void msg_send(struct raft_group *g, const struct raft_message *m)
{
	uint64_t peer = m->server_id;

	AN(peer > 0 && peer < NODE_ID_LIMIT);
	switch (m->type) {
	case RAFT_APPEND_ENTRIES:
		append_send(g, peer, &m->append_entries);
		return;
	case RAFT_APPEND_ENTRIES_RESULT:
		put_append_result(g, m->append_entries_result.term,
				  m->append_entries_result.rejected,
				  m->append_entries_result.last_log_index);
		break;
	case RAFT_REQUEST_VOTE:
		peer_get(g, peer)->prevote_ms = m->request_vote.pre_vote ? g->now_ms : 0;
		msg_begin(g, GM_VOTE);
		buf_u64(&g->messages->out, m->request_vote.term);
		buf_u64(&g->messages->out, m->request_vote.last_log_index);
		buf_u64(&g->messages->out, m->request_vote.last_log_term);
		buf_u8(&g->messages->out,
		       (uint8_t)(m->request_vote.pre_vote | m->request_vote.disrupt_leader << 1));
		break;
	case RAFT_REQUEST_VOTE_RESULT:
		msg_begin(g, GM_VOTE_RESULT);
		/* libraft echoes a pre-vote's term, so a stale candidate would never learn the
		 * current one (B18). */
		buf_u64(&g->messages->out, g->prevote_from == peer ? raft_current_term(&g->raft) :
								     m->request_vote_result.term);
		buf_u8(&g->messages->out, (uint8_t)(m->request_vote_result.pre_vote |
						    m->request_vote_result.vote_granted << 1));
		buf_u64(&g->messages->out, g->cfg.replica_id);
		break;
	case RAFT_TIMEOUT_NOW:
		msg_begin(g, GM_TIMEOUT_NOW);
		buf_u64(&g->messages->out, m->timeout_now.term);
		buf_u64(&g->messages->out, m->timeout_now.last_log_index);
		buf_u64(&g->messages->out, m->timeout_now.last_log_term);
		break;
	case RAFT_INSTALL_SNAPSHOT:
		/* Snapshots bypass libraft (B2). Only record that the peer needs one. */
		lag_report(g, peer, 0);
		return;
	default:
		WRONG("libraft produced an unknown message type");
	}
	msg_post(g, peer, NULL, 0);
}

void msg_send_probe(struct raft_group *g, uint64_t peer, uint64_t seq)
{
	msg_begin(g, GM_PROBE);
	buf_u64(&g->messages->out, seq);
	msg_post(g, peer, NULL, 0);
}

void msg_send_joining(struct raft_group *g, uint64_t peer, const struct membership_start *since,
		      bool joins)
{
	msg_begin(g, GM_JOINING);
	buf_u64(&g->messages->out, g->cfg.replica_id);
	buf_u64(&g->messages->out, since->index);
	buf_u64(&g->messages->out, since->term);
	buf_u8(&g->messages->out, joins);
	msg_post(g, peer, NULL, 0);
}

void msg_send_removed(struct raft_group *g, uint64_t peer, uint64_t replica_id)
{
	msg_begin(g, GM_REMOVED);
	buf_u64(&g->messages->out, replica_id);
	buf_u64(&g->messages->out, g->applied);
	buf_u64(&g->messages->out, g->applied_term);
	msg_post(g, peer, NULL, 0);
}

/* ---- Receiving --------------------------------------------------------------------------- */

int msg_reject(struct err *e, uint64_t from, const char *problem)
{
	return err_set(e, ERR_PROTOCOL, "%s from node %" PRIu64, problem, from);
}

static int receive_entries(struct raft_group *g, uint64_t from, struct raft_message *m,
			   struct entry **entries)
{
	struct raft_event ev = { .type = RAFT_RECEIVE, .receive.message = m };

	m->server_id = from;
	m->server_address = raft_addr(g->messages->addr, from);
	return core_step_entries(g, &ev, entries);
}

int msg_receive(struct raft_group *g, uint64_t from, struct raft_message *m)
{
	return receive_entries(g, from, m, NULL);
}

/* Committed entries match every leader's log, so the durable ones can always be acknowledged. */
void raft_group_report_match(struct raft_group *g, uint64_t peer)
{
	uint64_t upto = g->commit < g->durable ? g->commit : g->durable;

	if (g->stopped || g->frozen || g->raft.state != RAFT_FOLLOWER || !upto)
		return;
	put_append_result(g, raft_current_term(&g->raft), 0, upto);
	msg_post(g, peer, NULL, 0);
}

void raft_group_report_match_later(struct raft_group *g)
{
	g->messages->report_match = true;
}

struct node_set raft_group_take_lagging(struct raft_group *g)
{
	struct node_set lagging = group_is_leader(g) ? g->messages->lagging :
						       (struct node_set){ 0 };

	g->messages->lagging = (struct node_set){ 0 };
	return lagging;
}

/* Rejects an AppendEntries of an earlier term. libraft would respond with an uninitialized last
 * index, which a newly elected leader could count as an acknowledgement (B1, B2). */
static void reject_stale_append(struct raft_group *g, uint64_t from)
{
	g->dropped_stale++;
	put_append_result(g, raft_current_term(&g->raft), UINT64_MAX, 0);
	msg_post(g, from, NULL, 0);
}

struct append {
	uint64_t term, prev, prev_term, commit;
	uint32_t n;
	const uint8_t *table, *payloads;
};

static const char *append_decode(struct cursor *c, struct append *a)
{
	uint64_t last_term;
	uint32_t i;

	a->term = cursor_u64(c);
	a->prev = cursor_u64(c);
	a->prev_term = cursor_u64(c);
	a->commit = cursor_u64(c);
	a->n = cursor_u32(c);
	if (c->bad || a->n > GROUP_AE_ENTRIES_MAX)
		return "malformed AppendEntries";
	a->table = cursor_bytes(c, (size_t)a->n * APPEND_ROW);
	if (c->bad)
		return "truncated AppendEntries";
	a->payloads = c->p;
	last_term = a->prev_term;
	if (!a->term || !a->prev != !a->prev_term || last_term > a->term ||
	    a->prev > UINT64_MAX / 2)
		return "AppendEntries with an invalid term or index";
	for (i = 0; i < a->n; i++) {
		uint64_t term = get_u64(a->table + i * APPEND_ROW);
		uint32_t len = get_u32(a->table + i * APPEND_ROW + 8);
		const uint8_t *p;

		if (!term || term < last_term || term > a->term)
			return "AppendEntries with terms out of order";
		last_term = term;
		if (!len || len > ENTRY_PAYLOAD_MAX)
			return "AppendEntries with an invalid entry length";
		p = cursor_bytes(c, len);
		if (!p)
			return "truncated AppendEntries";
		if (p[0] < RAFT_GROUP_COMMAND || p[0] > RAFT_GROUP_CHANGE)
			return "AppendEntries with an entry of unknown type";
		if (p[0] == RAFT_GROUP_CHANGE && !conf_valid(p + 1, len - 1))
			return "AppendEntries with an invalid configuration";
	}
	return cursor_done(c) ? NULL : "AppendEntries with trailing bytes";
}

static void append_drop_first(struct append *a)
{
	a->prev++;
	a->prev_term = get_u64(a->table);
	a->payloads += get_u32(a->table + 8);
	a->table += APPEND_ROW;
	a->n--;
}

/* Drops entries below the compaction point, on which libraft would abort (B9). They are
 * committed, so they match the leader's. */
static void append_trim(struct raft_group *g, struct append *a)
{
	if (a->prev < g->trail_first && a->prev < g->snap_index) {
		while (a->n && a->prev < g->snap_index)
			append_drop_first(a);
		if (a->prev <= g->snap_index) {
			a->prev = g->snap_index;
			a->prev_term = g->snap_term;
		}
	}
	/* Skip entries that the log already has. */
	while (a->n && a->prev < g->cache.last && a->prev >= g->snap_index &&
	       log_term(g, a->prev + 1) == get_u64(a->table))
		append_drop_first(a);
	/* If the journal is full, treat the message as a heartbeat. */
	if (disk_is_full(g))
		a->n = 0;
}

/* A leader appends a configuration only after the previous one is committed. Report that commit
 * to libraft, which rolls back to the last committed configuration after a truncation (B4). */
static void append_commit_change(struct raft_group *g, uint64_t from, uint64_t term, uint64_t prev,
				 uint64_t prev_term)
{
	struct raft_message m = { .type = RAFT_APPEND_ENTRIES };
	struct raft_append_entries *ae = &m.append_entries;

	if (!g->n_changes || g->changes[g->n_changes - 1] > prev ||
	    g->changes[g->n_changes - 1] <= raft_commit_index(&g->raft) ||
	    log_term(g, prev) != prev_term)
		return;
	ae->term = term;
	ae->prev_log_index = prev;
	ae->prev_log_term = prev_term;
	ae->leader_commit = g->changes[g->n_changes - 1];
	msg_receive(g, from, &m);
}

/* Passes the entries to libraft in runs, starting a new run at each configuration, because
 * libraft gives a configuration the index of the first entry in its message (B4). */
static void append_in_runs(struct raft_group *g, uint64_t from, const struct append *a,
			   struct entry **es, struct raft_entry *re)
{
	uint64_t prev_term = a->prev_term;
	uint32_t at = 0;

	restore_election_timeout(g);
	do {
		struct raft_message m = { .type = RAFT_APPEND_ENTRIES };
		struct raft_append_entries *ae = &m.append_entries;
		uint32_t end = at, i;

		if (at < a->n)
			end++;
		while (end < a->n && re[end].type != RAFT_CHANGE)
			end++;
		ae->term = a->term;
		ae->prev_log_index = a->prev + at;
		ae->prev_log_term = prev_term;
		ae->leader_commit = a->commit;
		if (end > at && re[at].type == RAFT_CHANGE) {
			append_commit_change(g, from, a->term, a->prev + at, prev_term);
			if (g->stopped)
				break;
		}
		if (!ae->prev_log_index && end > at && !ae->leader_commit)
			ae->leader_commit = 1;
		ae->n_entries = end - at;
		/* A message that ends below the commit index would move that index backward
		 * (B3). */
		if (ae->prev_log_index + ae->n_entries < raft_commit_index(&g->raft))
			ae->leader_commit = 0;
		ae->entries = re + at;
		if (end > at) {
			/* libraft frees this allocation if it stores none of the entries. */
			void *batch = raft_malloc(1);

			AN(batch);
			for (i = at; i < end; i++)
				re[i].batch = batch;
			prev_term = re[end - 1].term;
		}
		receive_entries(g, from, &m, es + at);
		at = end;
	} while (at < a->n && !g->stopped && g->cache.last >= a->prev + at);
}

/* Terms never decrease along a log, so this also works for entries that have been compacted. */
bool raft_group_excludes(const struct raft_group *g, uint64_t index, uint64_t term)
{
	uint64_t own = log_term(g, index < g->snap_index ? g->snap_index : index);

	return own && (index < g->snap_index ? term > own : term != own);
}

static bool append_contradicts_commit(const struct raft_group *g, const struct append *a)
{
	for (uint32_t i = 0; i <= a->n && a->prev + i <= g->commit; i++)
		if (raft_group_excludes(g, a->prev + i,
					i ? get_u64(a->table + (i - 1) * APPEND_ROW) :
					    a->prev_term))
			return true;
	return false;
}

static int on_append(struct raft_group *g, uint64_t from, struct cursor *c, struct err *e)
{
	struct entry *small[16], **es = small;
	struct raft_entry small_re[16], *re = small_re;
	struct append a;
	const char *problem = append_decode(c, &a);
	uint32_t i;

	if (problem)
		return msg_reject(e, from, problem);
	if (a.term < raft_current_term(&g->raft)) {
		reject_stale_append(g, from);
		return 0;
	}
	if (a.term == raft_current_term(&g->raft) && group_is_leader(g)) {
		log_event(LOG_ERROR, "two_leaders", "shard=%u term=%" PRIu64 " peer=%" PRIu64,
			  g->cfg.shard, a.term, from);
		return msg_reject(e, from, "AppendEntries from a second leader in the same term");
	}
	if (append_contradicts_commit(g, &a))
		return err_set(e, ERR_CORRUPT, "the leader's log contradicts committed entries");
	raft_group_wake(g);
	g->leader_contact_ms = group_now(g);
	append_trim(g, &a);
	if (a.n > 16) {
		es = xmalloc(a.n * sizeof *es);
		re = xmalloc(a.n * sizeof *re);
	}
	for (i = 0; i < a.n; i++) {
		uint32_t len = get_u32(a.table + i * APPEND_ROW + 8);

		es[i] = entry_new(g->cfg.shard, len);
		memcpy(entry_payload(es[i]), a.payloads, len);
		a.payloads += len;
		memset(&re[i], 0, sizeof re[i]);
		re[i].term = get_u64(a.table + i * APPEND_ROW);
		re[i].type = (enum raft_entry_type)entry_payload(es[i])[0];
		re[i].buf.base = entry_payload(es[i]) + 1;
		re[i].buf.len = len - 1;
	}
	append_in_runs(g, from, &a, es, re);
	if (g->messages->report_match) {
		g->messages->report_match = false;
		raft_group_report_match(g, from);
	}
	for (i = 0; i < a.n; i++)
		entry_unref(es[i]);
	if (es != small) {
		free(es);
		free(re);
	}
	return 0;
}

/* Returns the responsive voter with the highest match index that has lost no entries, or 0.
 * Writes pause during a transfer, so the target must be able to catch up quickly. */
static uint64_t best_transfer_target(const struct raft_group *g)
{
	const struct raft_configuration *c = &g->raft.configuration;
	uint64_t best = 0, best_match = 0;
	unsigned i;

	for (i = 0; i < c->n; i++) {
		uint64_t id = c->servers[i].id;
		const struct group_peer *p = peer_view(g, id);
		raft_index match = 0;

		if (id == g->cfg.self || c->servers[i].role != RAFT_VOTER ||
		    !g->net->ops->is_up(g->net, id) || p->lost_since_ms || !p->response_ms ||
		    g->now_ms - p->response_ms >= g->cfg.election_ms)
			continue;
		raft_match_index(&g->raft, id, &match);
		if (match > best_match) {
			best_match = match;
			best = id;
		}
	}
	return best;
}

/* Handles a follower that lacks entries which it had acknowledged. libraft never lowers a match
 * index, so only a new leader can bring that follower up to date. */
static void handle_lost_entries(struct raft_group *g, uint64_t from, uint64_t last, uint64_t match)
{
	struct group_peer *p = peer_get(g, from);
	uint64_t now = group_now(g), to;

	if (!p->lost_since_ms)
		p->lost_since_ms = now;
	/* Wait before acting, because a delayed rejection has the same symptom. */
	if (now - p->lost_since_ms < 2 * (uint64_t)g->cfg.election_ms)
		return;
	p->lost_since_ms = now;
	log_event(LOG_ERROR, "follower_lost_entries",
		  "shard=%u peer=%" PRIu64 " acked=%" PRIu64 " has=%" PRIu64, g->cfg.shard, from,
		  match, last);
	to = best_transfer_target(g);
	if (to)
		raft_group_transfer(g, to);
}

static int on_append_result(struct raft_group *g, uint64_t from, struct cursor *c, struct err *e)
{
	struct raft_message m = { .type = RAFT_APPEND_ENTRIES_RESULT };
	struct raft_append_entries_result *r = &m.append_entries_result;
	raft_index match = 0;
	uint64_t replica_id;

	r->version = 2;
	r->term = cursor_u64(c);
	r->rejected = cursor_u64(c);
	r->last_log_index = cursor_u64(c);
	replica_id = cursor_u64(c);
	if (!cursor_done(c) || !r->term)
		return msg_reject(e, from, "malformed append result");
	/* Ignore a response from a different replica on the member's node. */
	if (!peer_is_member(g, from, replica_id)) {
		g->dropped_non_member++;
		return 0;
	}
	peer_get(g, from)->response_ms = group_now(g);
	if (r->rejected) {
		/* The follower did not store the entries, so they must be sent again. */
		peer_get(g, from)->sent_upto = 0;
		/* libraft aborts on a rejection below the match index (B11). */
		if (group_is_leader(g) && r->term == raft_current_term(&g->raft) &&
		    !raft_match_index(&g->raft, from, &match) &&
		    (r->rejected <= match || r->last_log_index < match)) {
			g->dropped_rejections++;
			if (r->last_log_index < match)
				handle_lost_entries(g, from, r->last_log_index, match);
			return 0;
		}
	} else {
		peer_get(g, from)->lost_since_ms = 0;
	}
	msg_receive(g, from, &m);
	transfer_poll(g);
	return 0;
}

static int on_probe(struct raft_group *g, uint64_t from, struct cursor *c, struct err *e)
{
	uint64_t seq = cursor_u64(c);

	if (!cursor_done(c))
		return msg_reject(e, from, "malformed ReadIndex probe");
	msg_begin(g, GM_PROBE_RESULT);
	buf_u64(&g->messages->out, raft_current_term(&g->raft));
	buf_u64(&g->messages->out, seq);
	buf_u64(&g->messages->out, g->cfg.replica_id);
	msg_post(g, from, NULL, 0);
	return 0;
}

/* Followers must also retain the entries that a slow member needs, because any of them may
 * become the next leader. */
void raft_group_send_needed_index(struct raft_group *g)
{
	const struct raft_configuration *c = &g->raft.configuration;
	unsigned i;

	if (g->quiescent || !g->net || !group_is_leader(g))
		return;
	msg_begin(g, GM_NEEDED);
	buf_u64(&g->messages->out, raft_current_term(&g->raft));
	buf_u64(&g->messages->out, raft_group_needed_index(g));
	for (i = 0; i < c->n; i++)
		if (c->servers[i].id != g->cfg.self && g->net->ops->is_up(g->net, c->servers[i].id))
			msg_post(g, c->servers[i].id, NULL, 0);
}

static int on_needed(struct raft_group *g, uint64_t from, struct cursor *c, struct err *e)
{
	uint64_t term = cursor_u64(c), index = cursor_u64(c);

	/* The index is 0 until every follower has responded to the leader. */
	if (!cursor_done(c) || !term)
		return msg_reject(e, from, "malformed message about the oldest needed Raft entry");
	if (term == raft_current_term(&g->raft) && !group_is_leader(g))
		g->needed = index;
	return 0;
}

static int on_probe_result(struct raft_group *g, uint64_t from, struct cursor *c, struct err *e)
{
	uint64_t term = cursor_u64(c), seq = cursor_u64(c), replica_id = cursor_u64(c);

	if (!cursor_done(c))
		return msg_reject(e, from, "malformed response to a ReadIndex probe");
	if (peer_is_member(g, from, replica_id))
		reads_on_probe_result(g, from, term, seq);
	else
		g->dropped_non_member++;
	return 0;
}

static int on_joining(struct raft_group *g, uint64_t from, struct cursor *c, struct err *e)
{
	uint64_t replica_id = cursor_u64(c);
	struct membership_start since = { .index = cursor_u64(c) };
	uint8_t joins;

	since.term = cursor_u64(c);
	joins = cursor_u8(c);

	if (!cursor_done(c) || joins > 1 || (joins && !replica_id))
		return msg_reject(e, from, "malformed replica announcement");
	handle_announcement(g, from, replica_id, &since, joins);
	return 0;
}

static int on_removed(struct raft_group *g, uint64_t from, struct cursor *c, struct err *e)
{
	uint64_t replica_id = cursor_u64(c), index = cursor_u64(c), term = cursor_u64(c);

	if (!cursor_done(c) || !index || !term)
		return msg_reject(e, from, "malformed removal notice");
	handle_removal_notice(g, replica_id, index, term);
	return 0;
}

int raft_group_receive(struct raft_group *g, uint64_t from, const uint8_t *p, size_t n,
		       struct err *e)
{
	struct cursor c = cursor_of(p, n);

	if (from < 1 || from >= NODE_ID_LIMIT || from == g->cfg.self)
		return msg_reject(e, from, "unexpected Raft message");
	if (g->stopped || g->frozen)
		return 0;
	group_notify(g);
	switch (cursor_u8(&c)) {
	case GM_APPEND:
		return on_append(g, from, &c, e);
	case GM_APPEND_RESULT:
		return on_append_result(g, from, &c, e);
	case GM_VOTE:
		return on_vote(g, from, &c, e);
	case GM_VOTE_RESULT:
		return on_vote_result(g, from, &c, e);
	case GM_TIMEOUT_NOW:
		return on_timeout_now(g, from, &c, e);
	case GM_PROBE:
		return on_probe(g, from, &c, e);
	case GM_NEEDED:
		return on_needed(g, from, &c, e);
	case GM_PROBE_RESULT:
		return on_probe_result(g, from, &c, e);
	case GM_JOINING:
		return on_joining(g, from, &c, e);
	case GM_REMOVED:
		return on_removed(g, from, &c, e);
	default:
		return msg_reject(e, from, "Raft message of unknown kind");
	}
}
