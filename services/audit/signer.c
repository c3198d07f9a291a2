/* Collects and gives the cosignatures of checkpoints and signer sets. See signer.h. */
#include "services/audit/signer.h"
#include "base/alloc.h"
#include "base/list.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/cluster/feature.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/shard/shard_set.h"
#include "services/audit/attester.h"
#include "services/audit/audit.h"
#include "services/audit/audit_fsm.h"
#include "services/audit/shard_pins.h"
#include "services/client.h"
#include "services/events.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define STRAGGLER_WAIT_MS 250 /* after this, a majority of the responses is enough */
#define ROUND_TIMEOUT_MS 1000
#define RETRY_MS 200
/* How long a first signer set waits for the keys of all voters, and how long a membership change
 * waits for the signer set of the previous one. */
#define SETTLE_MS 3000
#define SETTLE_CRITICAL_MS 30000  /* see delays_membership_change() */
#define ENDORSEMENT_WAIT_MS 60000 /* see may_change_set() */
#define PHASES 10 /* groups of shards that sign at different times within the interval */

struct node_keys {
	uint8_t key[SIGN_PUBLIC_LEN], previous[SIGN_PUBLIC_LEN];
};

/* The verified signature lines of one text. */
struct tally {
	struct buf lines;
	struct node_set nodes;
};

/* What a COSIGN_REQUEST asks for. */
struct subject {
	uint64_t size;
	tlog_hash set_hash;
};

struct round {
	struct subject subject;
	uint64_t started_ms;
	struct node_set awaited; /* the voters that have not responded */
	bool changes_set;
	struct msglog_signers next;
	struct buf checkpoint_text, set_text;
	struct tally by_current, by_next; /* cosignatures of the checkpoint */
	struct tally endorsements;
};

struct leadership {
	struct audit_signer *signer;
	uint32_t shard;
	/* The stored state, cached so that an idle shard reads no rows. */
	bool loaded, lacks_log_signature, renewing;
	struct msglog_signers current; /* version 0 if there is none */
	uint64_t signed_size;

	uint64_t next_round_ms, retry_ms;
	uint64_t set_stale_ms; /* since when `current` is out of date, or 0 */
	struct round *round;
	struct service_call call;
	bool proposing;
};

struct shard_state {
	struct leadership *leadership; /* NULL unless this node leads the shard */
	/* A request that waits for the local replica to catch up, unless `requester` is 0. */
	uint64_t requester;
	struct subject requested;
};

struct audit_signer {
	struct node *node;
	struct audit_signer_config cfg;
	struct shard_pins pins;
	struct attester attester;
	/* Connected peers, nodes whose keys are known, and peers that have
	 * been sent this node's keys. */
	struct node_set connected, known, informed;
	struct node_keys keys[NODE_ID_LIMIT];
	struct shard_state shards[];
};

/* ---- Keys and signer sets ---------------------------------------------------------------- */

/* A new key can change the signer set of any shard, including an idle one. */
static void activate_led_shards(struct audit_signer *s)
{
	for (uint32_t shard = 0; shard < node_shard_count(s->node); shard++)
		if (s->shards[shard].leadership)
			node_activate_shard(s->node, shard);
}

static void send_keys(struct audit_signer *s, uint64_t peer)
{
	struct buf *b = node_message_begin(s->node, MSG_SIGNER_KEYS);

	buf_put(b, &s->keys[node_id(s->node)], sizeof(struct node_keys));
	buf_u8(b, !node_set_has(&s->known, peer));
	if (!node_message_send(s->node, peer))
		node_set_add(&s->informed, peer);
}

static void on_keys(void *arg, uint64_t peer, struct cursor *in)
{
	struct audit_signer *s = arg;
	const uint8_t *keys = cursor_bytes(in, sizeof(struct node_keys));
	bool reply = cursor_u8(in);

	if (in->bad)
		return;
	memcpy(&s->keys[peer], keys, sizeof(struct node_keys));
	node_set_add(&s->known, peer);
	activate_led_shards(s);
	if (reply)
		send_keys(s, peer);
}

/* Returns the key of a node in a set, or NULL. */
static const uint8_t *find_key(const struct msglog_signers *set, uint64_t node)
{
	for (unsigned i = 0; i < set->n; i++)
		if (set->signer[i].node == node)
			return set->signer[i].key;
	return NULL;
}

static bool is_same_key(const uint8_t *a, const uint8_t *b)
{
	return a && b && !memcmp(a, b, SIGN_PUBLIC_LEN);
}

static struct msglog_id log_id(const struct audit_signer *s, uint32_t shard)
{
	struct msglog_id id = { .epoch = feature_epoch(s->node),
				.shard = shard,
				.shards = node_initial_shard_count(s->node) };

	memcpy(id.cluster, node_config(s->node)->cluster_id, 16);
	return id;
}

/* Derives the successor of `current`, except for its hash. A disconnected voter keeps its key,
 * and is left out if it has none. Returns true if the set has changed. */
static bool derive_next_set(const struct audit_signer *s, struct fsm *m,
			    const struct msglog_signers *current, struct msglog_signers *next)
{
	struct node_set voters = node_shard_voters(s->node, m->shard);

	*next = (struct msglog_signers){ .id = log_id(s, m->shard),
					 .version = current->version + 1,
					 .added = current->added };
	memcpy(next->previous, current->hash, SHA256_LEN);
	FOREACH_NODE(id, &voters) {
		const uint8_t *key = node_set_has(&s->known, id) ? s->keys[id].key :
								   find_key(current, id);

		if (key && next->n < MSGLOG_SIGNERS_MAX) {
			next->signer[next->n].node = id;
			memcpy(next->signer[next->n++].key, key, SIGN_PUBLIC_LEN);
		}
	}
	return next->id.epoch != current->id.epoch || next->n != current->n ||
	       memcmp(next->signer, current->signer, next->n * sizeof *next->signer);
}

/* Returns how many members of `set` are still voters and may still have their key. */
static unsigned possible_endorsements(const struct audit_signer *s,
				      const struct msglog_signers *set)
{
	struct node_set voters = node_shard_voters(s->node, set->id.shard);
	unsigned able = 0;

	for (unsigned i = 0; i < set->n; i++) {
		const struct msglog_signer *member = &set->signer[i];

		if (!node_set_has(&voters, member->node))
			continue;
		able += !node_set_has(&s->known, member->node) ||
			is_same_key(member->key, s->keys[member->node].key) ||
			is_same_key(member->key, s->keys[member->node].previous);
	}
	return able;
}

/* Compares the set of an added shard with the keys that its members last announced to this node.
 * The leader of that shard could otherwise have its own keys pinned under their names. */
static bool is_genuine_set(struct shard_pins *pins, const struct msglog_signers *set)
{
	const struct audit_signer *s = container_of(pins, struct audit_signer, pins);
	static const uint8_t unknown[SIGN_PUBLIC_LEN];
	struct msglog_id id = log_id(s, set->id.shard);

	for (const struct msglog_signer *m = set->signer; m < set->signer + set->n; m++)
		if (m->node >= NODE_ID_LIMIT || is_same_key(m->key, unknown) ||
		    !is_same_key(m->key, s->keys[m->node].key))
			return false;
	return !memcmp(&set->id, &id, sizeof id);
}

/* ---- Cosigning --------------------------------------------------------------------------- */

static bool put_checkpoint_text(const struct audit_signer *s, struct fsm *m, uint64_t size,
				struct buf *out)
{
	struct msglog_id id = log_id(s, m->shard);
	char origin[NOTE_NAME_MAX];
	tlog_hash root;

	if (!audit_compute_root(m, size, root))
		return false;
	msglog_origin(origin, &id);
	note_put_text(out, origin, size, root);
	return true;
}

static void cosign(const struct audit_signer *s, const struct sign_key *secret,
		   const struct buf *text, uint64_t time_ms, struct buf *out)
{
	struct note_key key = msglog_node_key(node_config(s->node)->cluster_id,
					      (unsigned)node_id(s->node), secret->public);

	note_sign(out, cursor_of(text->data, text->len), &key, secret, time_ms / 1000);
}

/* Writes the text of the next signer set, if this node derives one with the requested hash. The
 * leader may have collected fewer pins than this node. */
static bool put_requested_set(const struct audit_signer *s, struct fsm *m,
			      const struct msglog_signers *current, const tlog_hash hash,
			      struct buf *text)
{
	struct msglog_signers next;

	if (!derive_next_set(s, m, current, &next) && !shard_pins_append(&s->pins, &next))
		return false;
	do {
		buf_clear(text);
		msglog_signers_put(text, &next);
		if (!memcmp(next.hash, hash, SHA256_LEN))
			return true;
	} while (shard_pins_append(&s->pins, &next));
	return false;
}

/* Appends the signatures of a COSIGN_RESPONSE to `out`. */
static void put_signatures(const struct audit_signer *s, struct fsm *m,
			   const struct subject *subject, struct buf *out)
{
	struct buf text = BUF_INIT, lines = BUF_INIT;
	uint64_t now_ms = clock_wall_ms(node_env(s->node)->clock), complete_ms = now_ms;
	const struct sign_key *listed = &s->cfg.key;
	struct msglog_signers current;

	audit_get_signers(m, &current);
	if (is_same_key(find_key(&current, node_id(s->node)), s->cfg.previous_key.public))
		listed = &s->cfg.previous_key;
	/* A cosignature has a timestamp, which must not make an old checkpoint appear recent. */
	if (subject->size >= audit_get_state(m).size &&
	    audit_limit_time(m, subject->size, &complete_ms) &&
	    put_checkpoint_text(s, m, subject->size, &text)) {
		cosign(s, &s->cfg.key, &text, complete_ms, &lines);
		if (!is_same_key(listed->public, s->cfg.key.public))
			cosign(s, listed, &text, complete_ms, &lines);
	}
	buf_lv(out, lines.data, lines.len);
	if (put_requested_set(s, m, &current, subject->set_hash, &text))
		cosign(s, listed, &text, now_ms, out);
	buf_release(&text);
	buf_release(&lines);
}

static struct buf *begin_message(struct audit_signer *s, uint8_t type, uint32_t shard,
				 const struct subject *subject)
{
	struct buf *b = node_message_begin(s->node, type);

	buf_u32(b, shard);
	buf_u64(b, subject->size);
	buf_put(b, subject->set_hash, SHA256_LEN);
	return b;
}

/* Returns the shard that the message is about, or NULL if it is malformed. */
static struct shard_state *get_subject(struct audit_signer *s, struct cursor *in,
				       struct subject *subject)
{
	uint32_t shard = cursor_u32(in);
	const uint8_t *hash;

	subject->size = cursor_u64(in);
	hash = cursor_bytes(in, SHA256_LEN);
	if (in->bad || shard >= node_shard_count(s->node))
		return NULL;
	memcpy(subject->set_hash, hash, SHA256_LEN);
	return &s->shards[shard];
}

static void respond_if_applied(struct audit_signer *s, uint32_t shard)
{
	struct shard_state *state = &s->shards[shard];
	struct fsm *m;

	if (node_shard_is_busy(s->node, shard)) {
		node_activate_shard(s->node, shard); /* the next tick responds */
		return;
	}
	m = node_local_fsm(s->node, shard);
	if (m && store_meta(m->store)->next_offset < state->requested.size)
		return;
	if (m) {
		put_signatures(s, m, &state->requested,
			       begin_message(s, MSG_COSIGN_RESPONSE, shard, &state->requested));
		node_message_send(s->node, state->requester);
	}
	state->requester = 0;
}

static void on_request(void *arg, uint64_t peer, struct cursor *in)
{
	struct audit_signer *s = arg;
	struct subject subject;
	struct shard_state *state = get_subject(s, in, &subject);

	if (!state)
		return;
	state->requester = peer;
	state->requested = subject;
	respond_if_applied(s, (uint32_t)(state - s->shards));
}

/* ---- Rounds, on the leader --------------------------------------------------------------- */

static void end_round(struct leadership *l)
{
	struct round *r = l->round;

	if (!r)
		return;
	buf_release(&r->checkpoint_text);
	buf_release(&r->set_text);
	buf_release(&r->by_current.lines);
	buf_release(&r->by_next.lines);
	buf_release(&r->endorsements.lines);
	free(r);
	l->round = NULL;
}

/* Adds the node's signature of `text` from `lines`, if `set` lists its key. Returns false if the
 * signature is invalid. */
static bool add_to_tally(const struct leadership *l, struct tally *t,
			 const struct msglog_signers *set, uint64_t node, const struct buf *text,
			 struct cursor lines)
{
	const uint8_t *public = find_key(set, node);
	struct note note = { .text = cursor_of(text->data, text->len) };
	struct note_key key;

	if (!public)
		return true;
	key = msglog_node_key(set->id.cluster, (unsigned)node, public);
	while (!lines.bad && cursor_left(&lines)) {
		int rv;

		note.signatures.p = lines.p;
		note_get_line(&lines);
		note.signatures.end = lines.p;
		/* Verifying costs more than signing, so skip it for this node's only signature. */
		rv = node == node_id(l->signer->node) && !l->round->changes_set ?
			     0 :
			     note_verify(&note, &key, NULL);
		if (rv == ERR_NOT_FOUND)
			continue;
		if (!rv) {
			buf_put(&t->lines, note.signatures.p, cursor_left(&note.signatures));
			node_set_add(&t->nodes, node);
		}
		return !rv;
	}
	return true;
}

static void add_signatures(struct leadership *l, uint64_t node, struct cursor in)
{
	struct round *r = l->round;
	size_t len;
	const uint8_t *p = cursor_lv(&in, NOTE_MAX, &len);
	struct cursor lines = cursor_of(p, len);

	node_set_remove(&r->awaited, node);
	if (!add_to_tally(l, &r->by_next, &r->next, node, &r->checkpoint_text, lines)) {
		metric_add(M_AUDIT_COSIGNATURES_INVALID, 1);
		log_event(LOG_ERROR, "cosignature_invalid",
			  "shard=%u peer=%" PRIu64 " size=%" PRIu64, l->shard, node,
			  r->subject.size);
	}
	if (!r->changes_set)
		return;
	add_to_tally(l, &r->endorsements, &l->current, node, &r->set_text, in);
	if (l->current.id.epoch == r->next.id.epoch)
		add_to_tally(l, &r->by_current, &l->current, node, &r->checkpoint_text, lines);
}

static void on_proposed(void *arg, const struct audit_store_checkpoint_response *res)
{
	struct leadership *l = arg;

	l->proposing = false;
	if (res->status)
		l->retry_ms = node_now_ms(l->signer->node) + RETRY_MS;
}

/* Turns a text into a note by appending the empty line and the signatures. */
static struct bytes complete_note(struct buf *text, const struct buf *lines)
{
	buf_u8(text, '\n');
	buf_put(text, lines->data, lines->len);
	return buf_bytes(text);
}

static void propose_checkpoint(struct leadership *l, struct tally *cosignatures, bool with_set)
{
	const struct audit_signer_config *cfg = &l->signer->cfg;
	struct round *r = l->round;
	struct audit_store_checkpoint_request req = { .hash_retention_ms = cfg->hash_retention_ms,
						      .signers_version = l->current.version };
	struct note_key key = msglog_log_key(&r->next.id, cfg->log_key.public);

	note_sign(&cosignatures->lines, cursor_of(r->checkpoint_text.data, r->checkpoint_text.len),
		  &key, &cfg->log_key, 0);
	req.checkpoint = complete_note(&r->checkpoint_text, &cosignatures->lines);
	if (with_set)
		req.signers = complete_note(&r->set_text, &r->endorsements.lines);
	metric_add(M_AUDIT_CHECKPOINTS, 1);
	l->proposing = true;
	l->call.raw.deferral = with_set ? DEFER_NEVER : DEFER_FULLY;
	service_start(node_client(l->signer->node), l->shard,
		      audit_store_checkpoint(&req, on_proposed), l, &l->call);
}

static unsigned count(const struct tally *t)
{
	return node_set_count(t->nodes);
}

/* Returns true if waiting for more endorsements is pointless. Those of exactly half of the set are
 * valid, but can be fewer than the quorum of a trust file, which the change would then invalidate
 * for good. The other members may only need to learn of the new Raft configuration. */
static bool may_change_set(const struct leadership *l, uint64_t now_ms)
{
	unsigned n = count(&l->round->endorsements),
		 needed = msglog_endorsements_needed(&l->current);
	unsigned possible = possible_endorsements(l->signer, &l->current);

	if (l->round->next.n_pins)
		return n > l->current.n / 2;
	return n > l->current.n / 2 || n >= possible || possible < needed ||
	       (n >= needed && now_ms - l->set_stale_ms >= ENDORSEMENT_WAIT_MS);
}

/* Ends the round if its outcome is known. */
static void conclude_round(struct leadership *l, uint64_t now_ms)
{
	struct round *r = l->round;
	bool endorsed = count(&r->endorsements) >= msglog_endorsements_needed(&l->current);
	bool signed_by_next = count(&r->by_next) > r->next.n / 2;
	/* A change waits longer, because a verifier's quorum may need every endorsement. */
	uint64_t wait_ms = r->changes_set || !signed_by_next ? ROUND_TIMEOUT_MS : STRAGGLER_WAIT_MS;

	if (!node_set_is_empty(node_set_intersection(r->awaited, l->signer->connected)) &&
	    now_ms - r->started_ms < wait_ms)
		return;
	if (signed_by_next && !r->changes_set) {
		propose_checkpoint(l, &r->by_next, false);
	} else if (signed_by_next && may_change_set(l, now_ms)) {
		if (l->current.version)
			log_event(endorsed ? LOG_INFO : LOG_WARN, "signers_changed",
				  "shard=%u version=%" PRIu64 " signers=%u endorsed=%d", l->shard,
				  r->next.version, r->next.n, endorsed);
		propose_checkpoint(l, &r->by_next, true);
	} else {
		/* The voters do not agree on the new set yet, so the current one keeps signing. */
		if (count(&r->by_current) > l->current.n / 2 &&
		    (r->subject.size > l->signed_size || l->renewing))
			propose_checkpoint(l, &r->by_current, false);
		l->retry_ms = now_ms + RETRY_MS;
		l->next_round_ms = 0;
	}
	end_round(l);
}

static void on_response(void *arg, uint64_t peer, struct cursor *in)
{
	struct audit_signer *s = arg;
	struct subject subject;
	struct shard_state *state = get_subject(s, in, &subject);
	struct leadership *l = state ? state->leadership : NULL;

	if (!l || !l->round || !node_set_has(&l->round->awaited, peer) ||
	    memcmp(&subject, &l->round->subject, sizeof subject))
		return;
	add_signatures(l, peer, *in);
	conclude_round(l, node_now_ms(s->node));
}

/* Returns the next time at which the shard signs. The times of different shards are spread over
 * the interval, so that their signatures do not stall the event loop together. */
static uint64_t next_phase_ms(const struct leadership *l, uint64_t now_ms)
{
	uint64_t interval_ms = l->signer->cfg.interval_ms;
	uint64_t phase_ms = l->shard % PHASES * interval_ms / PHASES;

	return now_ms + interval_ms - (now_ms + phase_ms) % interval_ms;
}

static void start_round(struct leadership *l, struct fsm *m, const struct msglog_signers *next,
			bool changes_set, uint64_t now_ms)
{
	struct audit_signer *s = l->signer;
	struct round *r = l->round = xcalloc(1, sizeof *r);
	struct buf own = BUF_INIT;

	l->next_round_ms = next_phase_ms(l, now_ms);
	r->started_ms = now_ms;
	r->subject.size = store_meta(m->store)->next_offset;
	r->changes_set = changes_set;
	r->next = *next;
	put_checkpoint_text(s, m, r->subject.size, &r->checkpoint_text);
	if (changes_set) {
		msglog_signers_put(&r->set_text, &r->next);
		memcpy(r->subject.set_hash, r->next.hash, SHA256_LEN);
	}
	begin_message(s, MSG_COSIGN_REQUEST, l->shard, &r->subject);
	for (unsigned i = 0; i < next->n; i++) {
		uint64_t id = next->signer[i].node;

		if (node_set_has(&s->connected, id) && !node_message_send(s->node, id))
			node_set_add(&r->awaited, id);
	}
	put_signatures(s, m, &r->subject, &own);
	add_signatures(l, node_id(s->node), cursor_of(own.data, own.len));
	buf_release(&own);
	conclude_round(l, now_ms);
}

static bool has_log_signature(const struct audit_signer *s, struct fsm *m)
{
	struct msglog_id id = log_id(s, m->shard);
	struct note_key key = msglog_log_key(&id, s->cfg.log_key.public);
	struct cursor stored = audit_get_checkpoint(m);
	struct note note;

	return !note_parse(&note, stored.p, cursor_left(&stored), NULL) &&
	       !note_verify(&note, &key, NULL);
}

static void load_state(struct leadership *l, struct fsm *m)
{
	uint64_t version = l->current.version;

	audit_get_signers(m, &l->current);
	if (l->current.version != version)
		l->set_stale_ms = 0;
	l->signed_size = audit_get_state(m).size;
	l->renewing = audit_get_state(m).renewing;
}

/* Returns true if the signer set is out of date, and tracks since when. */
static bool check_set(struct leadership *l, struct fsm *m, struct msglog_signers *next,
		      uint64_t now_ms)
{
	bool changed;

	if (!l->loaded) {
		load_state(l, m);
		/* The log key may have been replaced after the last checkpoint. */
		l->lacks_log_signature = !has_log_signature(l->signer, m);
		l->loaded = true;
	}
	changed = derive_next_set(l->signer, m, &l->current, next);
	if (!changed)
		l->set_stale_ms = 0;
	else if (!l->set_stale_ms)
		l->set_stale_ms = now_ms;
	return changed;
}

static void lead(struct leadership *l, uint64_t now_ms)
{
	struct node *node = l->signer->node;
	struct fsm *m = node_local_fsm(node, l->shard);
	struct msglog_signers next;
	unsigned voters;
	bool changed;

	if (l->round)
		conclude_round(l, now_ms);
	if (!m || l->round || l->proposing || now_ms < l->retry_ms)
		return;
	changed = check_set(l, m, &next, now_ms);
	voters = node_set_count(node_shard_voters(node, l->shard));
	if (next.n <= voters / 2 ||
	    (!l->current.version && next.n < voters && now_ms - l->set_stale_ms < SETTLE_MS))
		return;
	/* Pins get a version of their own, so that a disagreement about them cannot delay a change
	 * of signers. */
	if (!changed)
		while (shard_pins_append(&l->signer->pins, &next))
			changed = true;
	if (changed || l->lacks_log_signature || l->renewing ||
	    (store_meta(m->store)->next_offset > l->signed_size && now_ms >= l->next_round_ms))
		start_round(l, m, &next, changed, now_ms);
}

/* ---- Node events ------------------------------------------------------------------------- */

static bool is_enabled(const struct audit_signer *s)
{
	return slot_table_epoch(s->node) && feature_epoch(s->node) && !node_is_stopping(s->node);
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct audit_signer *s = arg;
	uint64_t unsigned_records = 0;

	if (!is_enabled(s))
		return;
	shard_pins_tick(&s->pins, now_ms);
	attester_tick(&s->attester, &s->cfg.key);
	/* A peer drops messages until it knows this node's epoch, so ask until it replies. */
	FOREACH_NODE(peer, &s->connected)
		if (!node_set_has(&s->known, peer) || !node_set_has(&s->informed, peer))
			send_keys(s, peer);
	FOREACH_ACTIVE_SHARD(shard, s->node) {
		struct leadership *l = s->shards[shard].leadership;
		struct fsm *m;

		if (s->shards[shard].requester)
			respond_if_applied(s, shard);
		if (!l || !s->cfg.interval_ms)
			continue;
		lead(l, now_ms);
		m = node_local_fsm(s->node, shard);
		if (m && l->loaded)
			unsigned_records += store_meta(m->store)->next_offset - l->signed_size;
		if (m && (!l->loaded || l->round || l->set_stale_ms || l->lacks_log_signature ||
			  l->renewing || store_meta(m->store)->next_offset > l->signed_size))
			node_activate_shard(s->node, shard);
	}
	metric_set(M_AUDIT_UNSIGNED_RECORDS, unsigned_records);
}

/* Only the members of a signer set can endorse its successor, so the set has to keep up with the
 * Raft configuration. The wait is bounded, because repairs must not depend on signing. It is
 * longer if the loss of one more member would break the chain of sets for good. */
static bool delays_membership_change(void *arg, uint32_t shard)
{
	struct audit_signer *s = arg;
	struct leadership *l = s->shards[shard].leadership;
	struct fsm *m = node_local_fsm(s->node, shard);
	uint64_t now_ms = node_now_ms(s->node);
	struct msglog_signers next;
	bool critical;

	if (!l || !m || !is_enabled(s) || !s->cfg.interval_ms || !check_set(l, m, &next, now_ms) ||
	    !l->current.version)
		return false;
	critical = possible_endorsements(s, &l->current) == msglog_endorsements_needed(&l->current);
	return now_ms - l->set_stale_ms < (critical ? SETTLE_CRITICAL_MS : SETTLE_MS);
}

static void on_events(void *arg, uint32_t shard, uint32_t events)
{
	struct audit_signer *s = arg;
	struct leadership *l = s->shards[shard].leadership;

	if (l && events & EVENT_RENEWAL_DUE)
		l->renewing = true;
	if (!l || !(events & EVENT_CHECKPOINT))
		return;
	end_round(l); /* if there is one, it was based on the state before this checkpoint */
	load_state(l, node_local_fsm(s->node, shard));
	l->lacks_log_signature = false;
}

static void free_leadership(struct shard_state *state)
{
	if (state->leadership)
		end_round(state->leadership);
	free(state->leadership);
	state->leadership = NULL;
}

static void on_leadership(void *arg, uint32_t shard, bool leading)
{
	struct audit_signer *s = arg;
	struct shard_state *state = &s->shards[shard];

	if (state->leadership && state->leadership->proposing)
		service_cancel(node_client(s->node), &state->leadership->call);
	free_leadership(state);
	if (leading) {
		state->leadership = xcalloc(1, sizeof *state->leadership);
		*state->leadership = (struct leadership){ .signer = s, .shard = shard };
	}
}

static void on_peer_up(void *arg, uint64_t peer)
{
	struct audit_signer *s = arg;

	node_set_add(&s->connected, peer);
}

/* The peer may return with a new data directory, and therefore a new key. */
static void on_peer_down(void *arg, uint64_t peer)
{
	struct audit_signer *s = arg;

	node_set_remove(&s->connected, peer);
	node_set_remove(&s->known, peer);
	node_set_remove(&s->informed, peer);
}

static void on_close(void *arg)
{
	struct audit_signer *s = arg;

	for (uint32_t shard = 0; shard < node_shard_count(s->node); shard++)
		free_leadership(&s->shards[shard]);
	explicit_bzero(&s->cfg, sizeof s->cfg);
	free(s);
}

static void on_replica_closing(void *arg, uint32_t shard)
{
	attester_forget(&((struct audit_signer *)arg)->attester, shard);
}

static const struct subsystem_ops handlers = {
	.replica_closing = on_replica_closing,
	.tick = on_tick,
	.leadership = on_leadership,
	.fsm_events = on_events,
	.delays_membership_change = delays_membership_change,
	.peer_up = on_peer_up,
	.peer_down = on_peer_down,
	.close = on_close,
};

void audit_signer_configure(struct audit_signer *s, const struct audit_signer_config *cfg)
{
	struct node_keys *own = &s->keys[node_id(s->node)];

	s->cfg = *cfg;
	memcpy(own->key, cfg->key.public, SIGN_PUBLIC_LEN);
	memcpy(own->previous, cfg->previous_key.public, SIGN_PUBLIC_LEN);
	node_set_add(&s->known, node_id(s->node));
	s->informed = (struct node_set){ 0 };
	activate_led_shards(s);
}

bool audit_signer_needs_previous_key(const struct audit_signer *s)
{
	const uint8_t *previous = s->cfg.previous_key.public;

	for (uint32_t shard = 0; shard < node_shard_count(s->node); shard++) {
		struct fsm *m = node_local_fsm(s->node, shard);
		struct msglog_signers set;

		if (m && audit_get_signers(m, &set) &&
		    is_same_key(find_key(&set, node_id(s->node)), previous))
			return !is_same_key(previous, s->cfg.key.public);
	}
	return false;
}

struct audit_signer *audit_signer_start(struct node *node, const struct audit_signer_config *cfg)
{
	struct audit_signer *s = xcalloc(1, sizeof *s + SHARDS_MAX * sizeof *s->shards);

	s->node = node;
	s->pins = (struct shard_pins){ .node = node, .is_genuine = is_genuine_set };
	s->attester.node = node;
	audit_signer_configure(s, cfg);
	node_register(node, &handlers, s);
	node_register_message(node, MSG_SIGNER_KEYS, on_keys, s);
	node_register_message(node, MSG_COSIGN_REQUEST, on_request, s);
	node_register_message(node, MSG_COSIGN_RESPONSE, on_response, s);
	/* The only voter of a shard becomes its leader while the node opens. */
	for (uint32_t shard = 0; shard < node_shard_count(node); shard++)
		on_leadership(s, shard, node_leads(node, shard));
	return s;
}
