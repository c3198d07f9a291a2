/* Key transparency for device lists: a list is accepted only with a proof that it is the latest in
 * the log that all clients see (key_log.h).
 *
 * If a proof contradicts the log, the application receives an alarm, and sending to that account is
 * blocked until a valid proof arrives. Such an account is called unproven. A failed request proves
 * nothing, and only makes messages wait once the last proof has expired.
 *
 * Messages gossip their sender's tree head, which exposes a split view. Every lookup asks the
 * server to prove one unchecked head, so the server cannot evade that without refusing all lookups.
 * A peer that sees another log stays unproven until the user resets the log, because each fork has
 * valid proofs. */
#include "base/token_bucket.h"
#include "client/sessions/driver/device_lists.h"
#include "client/sessions/driver/transparency.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/inbound.h"

#include <string.h>

#define RENEW_MS DAY_MS
#define GOSSIP_BURST 3
#define CONTACT_GOSSIP_US (3600 * 1000000ull)
#define MEMBER_GOSSIP_US (DAY_MS * 1000) /* a group can have a thousand writers */

#define FORK_REASON "this contact and this device see different key logs from the server"

static void mark_unproven(struct session_manager *m, struct sessions_peer *peer, const char *reason)
{
	peer->flags |= PEER_FLAG_UNPROVEN;
	peer->recheck_proof = false;
	peer->not_found = !peer->has_list; /* do not block group messages on this member */
	if (peer->has_list)
		peers_store_entry(m, peer);
	sessions_emit(m, SESSIONS_EV_ALARM, peer->account, reason);
}

/* ---- gossip ------------------------------------------------------------------------------ */

void transparency_on_gossip(struct session_manager *m, struct sessions_peer *peer,
			    const struct content *c, enum origin origin)
{
	uint64_t interval_us = origin == ORIGIN_CONTACT ? CONTACT_GOSSIP_US : MEMBER_GOSSIP_US;
	uint64_t now_us = clock_us(m->cfg.clock);

	if (!c->head.len || peer->has_gossip || peer->flags & PEER_FLAG_FORKED ||
	    token_bucket_wait(peer->gossip_us, now_us, GOSSIP_BURST, interval_us))
		return;
	switch (key_log_classify_gossip(m, c->head.data)) {
	case GOSSIP_KNOWN:
		break;
	case GOSSIP_FOREIGN:
		peer->flags |= PEER_FLAG_FORKED;
		mark_unproven(m, peer,
			      "this contact claims to see a key log with another signing key; "
			      "either the contact or the server is dishonest");
		break;
	case GOSSIP_UNCHECKED:
		token_bucket_charge(&peer->gossip_us, now_us, interval_us);
		/* The row keeps the server from stalling the check until the process exits. */
		sessions_row_put(m, KEYSTORE_GOSSIP, peer->account, 0, c->head.data, c->head.len);
		peer->has_gossip = true;
		inbound_lookup(m, peer->account, origin);
		break;
	}
}

void transparency_load_gossip(struct session_manager *m, uint64_t account)
{
	peers_find_or_add(m, account)->has_gossip = true;
	peers_find(m, account)->list_outdated = true;
}

/* Returns a peer with an unchecked head, preferably the one that is being looked up, or NULL. */
static struct sessions_peer *find_gossip(const struct session_manager *m)
{
	if (peers_find(m, m->request->account)->has_gossip)
		return peers_find(m, m->request->account);
	MAP_FOREACH(slot, &m->peers)
		if (((const struct sessions_peer *)slot->val)->has_gossip)
			return slot->val;
	return NULL;
}

static bool read_gossip(const struct session_manager *m, uint64_t account, struct keylog_head *out)
{
	struct buf b = BUF_INIT;
	bool found = !sessions_row_get(m, KEYSTORE_GOSSIP, account, 0, &b) &&
		     b.len == KEYLOG_GOSSIP_LEN;

	if (found)
		keylog_gossip_get(out, b.data);
	buf_release(&b);
	return found;
}

/* Another lookup may have checked the same head meanwhile, and the peer may have sent a new one. */
static void finish_gossip(struct session_manager *m, bool consistent)
{
	struct sessions_peer *peer = peers_find(m, m->request->gossiping_peer);
	struct keylog_head head;

	if (!peer || !read_gossip(m, peer->account, &head) ||
	    memcmp(head.root, m->request->search.peer_root, sizeof head.root) != 0 ||
	    head.size != m->request->search.query.peer)
		return;
	peer->has_gossip = false;
	sessions_row_put(m, KEYSTORE_GOSSIP, peer->account, 0, NULL, 0);
	if (consistent)
		return;
	peer->flags |= PEER_FLAG_FORKED;
	if (peer->account != m->request->account)
		mark_unproven(m, peer, FORK_REASON);
}

/* ---- lookups ----------------------------------------------------------------------------- */

void transparency_prepare_lookup(struct session_manager *m)
{
	struct sessions_request *r = m->request;
	struct sessions_peer *gossiping = find_gossip(m);
	struct keylog_head head;

	key_log_prepare(m, &r->search, keylog_account_label(r->account), 0);
	r->gossiping_peer = 0;
	if (gossiping && read_gossip(m, gossiping->account, &head)) {
		r->gossiping_peer = gossiping->account;
		r->search.query.peer = head.size;
		memcpy(r->search.peer_root, head.root, sizeof head.root);
	}
	key_log_format_path(&r->search, r->path);
}

static void accept_answer(struct session_manager *m, struct sessions_peer *peer,
			  const struct key_log_answer *a, bool recent)
{
	struct bytes list = a->lists[0];

	if (m->request->gossiping_peer)
		finish_gossip(m, a->proof.peer_is_consistent);
	if (peer->flags & PEER_FLAG_FORKED) {
		if (peer->want_list || !(peer->flags & PEER_FLAG_UNPROVEN))
			mark_unproven(m, peer, FORK_REASON);
		return;
	}
	peer->flags &= (uint8_t)~PEER_FLAG_UNPROVEN;
	peer->not_found = !list.len && !peer->has_list;
	/* A list that is rejected has raised an alarm, and leaves the previous one in use. */
	if (recent)
		peer->proven_ms = sessions_now_ms(m);
	if (list.len)
		device_lists_accept(m, peer, list.data, list.len);
	if (peer->has_list)
		peers_store_entry(m, peer);
	/* Sending is not blocked: only the operator can repair this. */
	if (a->lacks_own_list)
		key_log_alarm(m, KEY_LOG_LACKS_OWN_LIST);
}

enum key_log_verdict transparency_on_lookup(struct session_manager *m, struct sessions_peer *peer,
					    struct bytes response)
{
	struct key_log_answer answer;
	struct err e = { 0 };
	enum key_log_verdict verdict = key_log_verify(m, &m->request->search, response, &answer,
						      &e);

	if (verdict == KEY_LOG_PROVEN || verdict == KEY_LOG_OUTDATED)
		accept_answer(m, peer, &answer, verdict == KEY_LOG_PROVEN);
	else if (verdict == KEY_LOG_CONTRADICTED)
		mark_unproven(m, peer, e.msg);
	peer->no_recent_proof = verdict == KEY_LOG_OUTDATED || verdict == KEY_LOG_NOT_COSIGNED;
	buf_release(&answer.storage);
	return verdict;
}

void transparency_renew(struct session_manager *m, struct sessions_peer *peer, enum origin origin)
{
	if (peers_proof_age_ms(m, peer) > RENEW_MS && !peer->list_outdated && !peer->want_list &&
	    !(peer->flags & PEER_FLAG_UNPROVEN))
		inbound_lookup(m, peer->account, origin);
}

void transparency_monitor_peers(struct session_manager *m)
{
	MAP_FOREACH(slot, &m->peers) {
		struct sessions_peer *peer = slot->val;

		if (!(peer->flags & PEER_FLAG_STRANGER) && peers_proof_age_ms(m, peer) > RENEW_MS &&
		    key_log_is_due(m, keylog_account_label(peer->account)))
			transparency_renew(m, peer, ORIGIN_MEMBER);
	}
}

int sessions_key_log_reset(struct session_manager *m, struct err *e)
{
	key_log_reset(m);
	MAP_FOREACH(slot, &m->peers) {
		struct sessions_peer *peer = slot->val;

		peer->recheck_proof = true;
		peer->has_gossip = false;
		if (!(peer->flags & PEER_FLAG_FORKED))
			continue;
		peer->flags &= (uint8_t)~PEER_FLAG_FORKED;
		if (peer->has_list)
			peers_store_entry(m, peer);
	}
	return m->cfg.store->ops->sync(m->cfg.store, e);
}
