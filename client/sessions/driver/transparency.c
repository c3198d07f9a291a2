/* Key transparency (base/proto/keylog.h): a device list is accepted only with a proof that it
 * is in the log that all clients see.
 *
 * The first lookup pins the log's signing key, the cluster ID and the number of shards. Every
 * lookup must return a signed tree head that extends the pinned head of that shard, and a proof
 * that the list is the account's latest. Messages also gossip the sender's tree head for the
 * recipient's shard, which exposes a split view.
 *
 * If verification fails, the application receives an alarm and sending to that account is
 * blocked until a valid proof arrives. Such an account is called unproven. After a split view it
 * stays unproven until the user resets the log, because each fork has valid proofs. A server that
 * has never presented a log may operate without one, until a peer gossips a tree head. */
#include "base/proto/message_class.h"
#include "client/sessions/directory.h"
#include "client/sessions/driver/device_lists.h"
#include "client/sessions/driver/transparency.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/key_log.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/peers.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

/* A failing consistency check raises an alarm after this many failures and this much time. */
#define CONSISTENCY_FAILURES_MAX 8
#define CONSISTENCY_PATIENCE_MS 60000
#define GOSSIP_ROW_LEN (8 + SHA256_LEN + 4 + 8)
#define FORK_REASON "this contact and this device see different key logs from the server"

/* ---- device list lookups ----------------------------------------------------------------- */

void transparency_lookup_path(const struct session_manager *m, uint64_t account, char *path,
			      size_t size)
{
	const struct keylog_head *h = key_log_head(m, account);

	if (!m->request->with_proof)
		snprintf(path, size, "/v1/keys/%016" PRIx64, account);
	else
		snprintf(path, size, "/v1/transparency/search?account=%016" PRIx64 "&from=%" PRIu64,
			 account, h ? h->size : 0);
}

/* Verifies a tree head against the key and cluster pinned from any shard. */
static int verify_head(const struct session_manager *m, const struct directory_search *s,
		       struct keylog_head *head, struct err *e)
{
	const struct keylog_head *any = NULL;
	int rv = keylog_head_verify(head, s->head.data, s->head.len,
				    m->log->shards ? m->log->key : s->key, e);

	MAP_FOREACH(slot, &m->log->heads)
		any = slot->val;
	if (!rv && any &&
	    (head->shards != any->shards ||
	     memcmp(head->cluster, any->cluster, sizeof any->cluster)))
		rv = err_set(e, ERR_SIGNATURE,
			     "the server returned the key log of another cluster");
	return rv;
}

static int verify_search(struct session_manager *m, uint64_t account,
			 const struct directory_search *s, struct err *e)
{
	static const uint8_t erased[SHA256_LEN];
	struct keylog_proof proof;
	struct keylog_head head;
	struct keymap_leaf leaf;
	uint8_t hash[SHA256_LEN] = { 0 };
	int rv = verify_head(m, s, &head, e);

	if (!rv)
		rv = keylog_proof_get(&proof, s->proof.data, s->proof.len, e);
	if (!rv)
		rv = keylog_proof_verify(&proof, &head, key_log_head(m, account), account, &leaf,
					 e);
	if (rv)
		return rv;
	if (s->list.len)
		sha256(s->list.data, s->list.len, hash);
	if (memcmp(hash, leaf.epoch ? leaf.list : erased, sizeof hash))
		return err_set(e, ERR_SIGNATURE,
			       "the device list from the server does not match the key log");
	if (!m->log->shards)
		memcpy(m->log->key, s->key, sizeof m->log->key);
	key_log_pin(m, &head);
	return 0;
}

static void mark_unproven(struct session_manager *m, struct sessions_peer *peer, const char *reason)
{
	peer->flags |= PEER_FLAG_UNPROVEN;
	peer->recheck_proof = false;
	peer->not_found = !peer->has_list; /* do not block group messages on this member */
	if (peer->has_list)
		peers_store_entry(m, peer);
	sessions_emit(m, SESSIONS_EV_ALARM, peer->account, reason);
}

/* Returns true if the proven list is at least as new as one that the server has accepted. Lookups
 * are linearizable, so a lagging replica cannot explain an older one. */
static bool log_has_own_list(const struct session_manager *m,
			     const struct sessions_peer *own_account, const struct buf *proven)
{
	uint32_t accepted = m->own->primary	  ? m->own->published_epoch :
			    own_account->has_list ? own_account->list.epoch :
						    0;
	struct devlist l;

	return !accepted ||
	       (devlist_decode(&l, proven->data, proven->len, NULL) == 0 && l.epoch >= accepted);
}

/* Sending is not blocked: the contacts' proofs are valid, and only the operator can repair this. */
static void check_own_entry(struct session_manager *m, const struct sessions_peer *own_account,
			    const struct buf *proven)
{
	if (log_has_own_list(m, own_account, proven))
		key_log_record_monitoring(m);
	else
		sessions_emit(m, SESSIONS_EV_ALARM, own_account->account,
			      "this account's latest device list is missing from the key log");
}

bool transparency_on_lookup(struct session_manager *m, struct sessions_peer *peer, unsigned status,
			    const char *body, size_t n)
{
	struct directory_search s = { 0 };
	struct err e = { 0 };

	if (status == 404 && !m->log->shards && !m->log->pin_lost) {
		m->log->unsupported = true;
		return false;
	}
	if (m->log->pin_lost)
		err_set(&e, ERR_CORRUPT,
			"this device's pinned key log was corrupt, and must be reset");
	else if (status != 200)
		err_set(&e, ERR_SIGNATURE,
			"the server no longer provides key log proofs for device lists");
	else if (directory_parse_search(body, n, &s))
		err_set(&e, ERR_FORMAT, "the server returned a malformed key log proof");
	else
		verify_search(m, peer->account, &s, &e);
	if (!e.code && peer->flags & PEER_FLAG_FORKED)
		err_set(&e, ERR_SIGNATURE, FORK_REASON);
	if (e.code) {
		mark_unproven(m, peer, e.msg);
	} else {
		bool was_unproven = peer->flags & PEER_FLAG_UNPROVEN;

		peer->flags &= (uint8_t)~PEER_FLAG_UNPROVEN;
		peer->not_found = !s.list.len && !peer->has_list;
		if (s.list.len)
			device_lists_accept(m, peer, s.list.data, s.list.len);
		if (was_unproven && peer->has_list)
			peers_store_entry(m, peer);
		if (peer->account == m->cfg.account)
			check_own_entry(m, peer, &s.list);
	}
	directory_search_release(&s);
	return true;
}

/* An account takeover appears in the log as a device list that this account did not create. */
void transparency_monitor_self(struct session_manager *m)
{
	if ((m->own->published_epoch || !m->own->primary) &&
	    m->log->monitored_day != sessions_now_ms(m) / DAY_MS)
		sessions_lookup(m, m->cfg.account);
}

/* ---- tree head gossip -------------------------------------------------------------------- */

/* Stores a pending check, or deletes a finished one. Otherwise the server could evade the check by
 * failing it until the process exits or hands the device over. */
static void store_gossip(struct session_manager *m, const struct sessions_peer *peer)
{
	struct buf b = BUF_INIT;

	if (peer->want_consistency) {
		buf_u64(&b, peer->gossip_size);
		buf_put(&b, peer->gossip_root, sizeof peer->gossip_root);
		buf_u32(&b, peer->consistency_failures);
		buf_u64(&b, peer->consistency_failed_ms);
	}
	sessions_row_put(m, KEYSTORE_GOSSIP, peer->account, 0, b.data, b.len);
	buf_release(&b);
}

void transparency_load_gossip(struct session_manager *m, uint64_t account)
{
	struct buf b = BUF_INIT;

	if (sessions_row_get(m, KEYSTORE_GOSSIP, account, 0, &b) == 0 && b.len == GOSSIP_ROW_LEN) {
		struct sessions_peer *peer = peers_find_or_add(m, account);
		struct cursor c = cursor_of(b.data, b.len);

		peer->want_consistency = true;
		peer->gossip_size = cursor_u64(&c);
		memcpy(peer->gossip_root, cursor_bytes(&c, SHA256_LEN), SHA256_LEN);
		peer->consistency_failures = cursor_u32(&c);
		peer->consistency_failed_ms = cursor_u64(&c);
	}
	buf_release(&b);
}

void transparency_resume_gossip(struct session_manager *m)
{
	bool pending = false;

	MAP_FOREACH(slot, &m->peers)
		pending |= ((const struct sessions_peer *)slot->val)->want_consistency;
	if (pending && !key_log_head(m, m->cfg.account))
		sessions_lookup(m, m->cfg.account);
}

static void finish_comparison(struct session_manager *m, struct sessions_peer *peer,
			      bool consistent)
{
	peer->want_consistency = false;
	store_gossip(m, peer);
	if (!consistent) {
		peer->flags |= PEER_FLAG_FORKED;
		mark_unproven(m, peer,
			      m->log->unsupported ?
				      "this contact sees a key log, but the server reports to "
				      "this device that it has none" :
				      FORK_REASON);
	}
	/* The comparison counts towards sessions_pending_count(), so report its completion. */
	sessions_emit(m, SESSIONS_EV_CAUGHT_UP, peer->account, NULL);
}

/* One check per peer and day is enough, because forked logs never become consistent again. */
void transparency_on_gossip(struct session_manager *m, struct sessions_peer *peer,
			    const struct content *c)
{
	const struct keylog_head *h = key_log_head(m, m->cfg.account);
	uint64_t day = sessions_now_ms(m) / DAY_MS;

	if (!c->head_size || c->head_size > TLOG_SIZE_MAX || peer->account == m->cfg.account ||
	    peer->want_consistency || peer->gossip_day == day)
		return;
	if (!h)
		sessions_lookup(m, m->cfg.account);
	m->log->unsupported = false; /* the server may have enabled the log since */
	peer->gossip_day = day;
	peer->gossip_size = c->head_size;
	memcpy(peer->gossip_root, c->head_root, sizeof peer->gossip_root);
	peer->want_consistency = true;
	peer->consistency_failures = 0;
	peer->consistency_retry_us = 0;
	store_gossip(m, peer);
}

bool transparency_consistency_due(struct session_manager *m, struct sessions_peer *peer)
{
	const struct keylog_head *h = key_log_head(m, m->cfg.account);
	const struct sessions_peer *own_account = peers_find(m, m->cfg.account);

	if (!peer->want_consistency || clock_us(m->cfg.clock) < peer->consistency_retry_us)
		return false;
	if (h && h->size != peer->gossip_size)
		return true;
	if (h)
		finish_comparison(m, peer, memcmp(h->root, peer->gossip_root, sizeof h->root) == 0);
	else if (!own_account || !own_account->want_list)
		/* The lookup pinned no head. If its proof failed, it has already raised an alarm,
		 * so report only a server that claims to have no log. */
		finish_comparison(m, peer, !m->log->unsupported);
	return false;
}

void transparency_consistency_path(const struct session_manager *m,
				   const struct sessions_peer *peer, char *path, size_t size)
{
	const struct keylog_head *h = key_log_head(m, m->cfg.account);
	bool newer = peer->gossip_size > h->size;

	snprintf(path, size, "/v1/transparency/consistency?shard=%u&from=%" PRIu64 "&to=%" PRIu64,
		 h->shard, newer ? h->size : peer->gossip_size,
		 newer ? peer->gossip_size : h->size);
}

/* An error proves nothing, so the check is repeated. A server that keeps failing it could be hiding
 * a fork. Returns false if another attempt is due. */
static bool give_up_consistency(struct session_manager *m, struct sessions_peer *peer,
				unsigned status)
{
	uint64_t now_ms = sessions_now_ms(m);

	/* No response counts as an error only while the server is otherwise reachable. */
	if (status == 0 && !(m->engine && delivery_state(m->engine) == DELIVERY_LIVE))
		return false;
	if (peer->consistency_failures++ == 0 || now_ms < peer->consistency_failed_ms)
		peer->consistency_failed_ms = now_ms;
	peer->want_consistency = peer->consistency_failures < CONSISTENCY_FAILURES_MAX ||
				 now_ms - peer->consistency_failed_ms < CONSISTENCY_PATIENCE_MS;
	store_gossip(m, peer);
	if (peer->want_consistency)
		return false;
	peer->gossip_day = 0; /* check again on the next message */
	mark_unproven(
		m, peer,
		"the server does not prove that this contact and this device see the same key "
		"log");
	return true;
}

bool transparency_on_consistency(struct session_manager *m, struct sessions_peer *peer,
				 unsigned status, const char *body, size_t n)
{
	const struct keylog_head *h = key_log_head(m, m->cfg.account);
	tlog_hash hashes[TLOG_PROOF_MAX];
	unsigned count = 0;
	bool consistent;

	if (h && status != 200 && status != 404)
		return give_up_consistency(m, peer, status);
	if (!h) {
		consistent = true; /* the user has reset the pinned logs meanwhile */
	} else if (status == 404 || directory_parse_consistency(body, n, hashes, &count)) {
		consistent = false;
	} else if (peer->gossip_size > h->size) {
		consistent = tlog_verify_consistency(h->size, h->root, peer->gossip_size,
						     peer->gossip_root, hashes, count);
	} else {
		consistent = tlog_verify_consistency(peer->gossip_size, peer->gossip_root, h->size,
						     h->root, hashes, count);
	}
	finish_comparison(m, peer, consistent);
	return true;
}
