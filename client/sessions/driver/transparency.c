/* Key transparency for device lists: a list is accepted only with a proof that it is the latest in
 * the log that all clients see (key_log.h).
 *
 * If a proof contradicts the log, the application receives an alarm, and sending to that account is
 * blocked until a valid proof arrives. Such an account is called unproven. A failed request proves
 * nothing, and only makes messages wait once the last proof has expired. */
#include "base/token_bucket.h"
#include "client/sessions/driver/device_lists.h"
#include "client/sessions/driver/transparency.h"
#include "client/sessions/groups/rights.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/inbound.h"
#include "client/sessions/own_keys.h"

#define RENEW_MS DAY_MS
#define GOSSIP_BURST 3
#define CONTACT_GOSSIP_US (3600 * 1000000ull)
#define MEMBER_GOSSIP_US (DAY_MS * 1000) /* a group can have a thousand writers */

/* ---- gossip ------------------------------------------------------------------------------ */

void transparency_on_gossip(struct session_manager *m, struct sessions_peer *peer,
			    const struct client_record *r, const struct content *c,
			    enum origin origin)
{
	uint64_t interval_us = origin == ORIGIN_CONTACT ? CONTACT_GOSSIP_US : MEMBER_GOSSIP_US;
	uint64_t now_us = clock_us(m->cfg.clock);

	/* Beyond the limit, the head waits for another search, at the latest the daily audit's. */
	if (c->head.len && key_log_on_gossip(m, peer, r, c->head.data) &&
	    !token_bucket_take(&peer->gossip_us, now_us, GOSSIP_BURST, interval_us))
		inbound_lookup(m, peer->account, origin);
}

void transparency_load_gossip(struct session_manager *m, uint64_t account)
{
	peers_find_or_add(m, account)->has_gossip = true;
	peers_find(m, account)->list_outdated = true;
}

/* ---- lookups ----------------------------------------------------------------------------- */

void transparency_prepare_lookup(struct session_manager *m)
{
	struct sessions_request *r = m->request;

	key_log_prepare(m, &r->search, keylog_account_label(r->account), 0);
	key_log_format_path(&r->search, r->path);
}

/* The log's latest version is unusable. The pinned list stays in use until its renewal is due. */
static void refuse_renewal(const struct session_manager *m, struct sessions_peer *peer)
{
	if (peers_proof_age_ms(m, peer) <= RENEW_MS)
		return;
	peer->flags |= PEER_FLAG_UNPROVEN;
	peer->recheck_proof = false;
}

static void accept_erasure(struct session_manager *m, struct sessions_peer *peer)
{
	if (!peer->has_list || peer->flags & PEER_FLAG_ERASED)
		return;
	if (peer->account == m->cfg.account) {
		refuse_renewal(m, peer); /* the audit raises the alarm */
		return;
	}
	peer->flags |= PEER_FLAG_ERASED;
	peer->proven_ms = sessions_now_ms(m);
	groups_revoke_all_keys(m, peer->account);
	rights_on_list(m, &peer->list);
}

/* A list that is rejected has raised an alarm. */
static void accept_list(struct session_manager *m, struct sessions_peer *peer, struct bytes list,
			bool recent)
{
	uint32_t epoch = peer->list.epoch;
	uint8_t erased = peer->flags & PEER_FLAG_ERASED;

	peer->flags &= (uint8_t)~erased;
	if (list.len && device_lists_accept(m, peer, list.data, list.len) == ERR_SIGNATURE) {
		peer->flags |= erased;
		refuse_renewal(m, peer);
	} else if (recent) {
		peer->proven_ms = sessions_now_ms(m);
	} else if (peer->list.epoch != epoch) {
		peer->proven_ms = 0;
	}
}

/* Returns true if the restored log has yet to reach the pinned list, or the erasure that followed
 * it. Any other list is a change, which is verified as usual. */
static bool log_is_behind(const struct session_manager *m, const struct sessions_peer *peer,
			  const struct key_log_answer *a)
{
	struct devlist l;

	if (!a->lists[0].len)
		return !a->proof.n_records;
	if (devlist_decode(&l, a->lists[0].data, a->lists[0].len, NULL))
		return false;
	/* This device may never have seen the identity before the pinned one. */
	if (l.epoch < peer->list.epoch && l.devices[l.n - 1].device < peer->list.devices[0].device)
		return true;
	return device_lists_is_older(m, peer, &l) ||
	       (peer->flags & PEER_FLAG_ERASED && devlist_compare(&peer->list, &l) == DEVLIST_SAME);
}

static void accept_answer(struct session_manager *m, struct sessions_peer *peer,
			  const struct key_log_answer *a, bool recent)
{
	struct bytes list = a->lists[0];

	if (!(peer->flags & PEER_FLAG_FORKED))
		peer->flags &= (uint8_t)~PEER_FLAG_UNPROVEN;
	else if (peer->want_list)
		peers_mark_unproven(m, peer, KEY_LOG_FORKED);
	if (peer->flags & PEER_FLAG_RESTORED && log_is_behind(m, peer, a))
		return;
	if (!list.len && a->proof.n_records)
		accept_erasure(m, peer);
	else
		accept_list(m, peer, list, recent);
	if (recent && peer->flags & PEER_FLAG_RESTORED) {
		peer->flags &= (uint8_t)~PEER_FLAG_RESTORED;
		if (list.len && memcmp(keylog_last_value(&a->proof), peer->list.hash, SHA256_LEN))
			peer->flags |= PEER_FLAG_UNPROVEN; /* the list has raised an alarm */
	}
	peer->not_found = !list.len && !peer->has_list;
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
		peers_mark_unproven(m, peer, e.msg);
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

int sessions_key_log_reset(struct session_manager *m, struct err *e)
{
	key_log_reset(m);
	/* The response to the latest list shows whether the server has lost any. */
	sessions_replay_lists(m, m->own->published_epoch);
	m->own->rewound = false;
	MAP_FOREACH(slot, &m->peers) {
		struct sessions_peer *peer = slot->val;

		if (peer->inbound.deferred.n ||
		    peer->flags & (PEER_FLAG_ERASED | PEER_FLAG_UNPROVEN))
			inbound_lookup(m, peer->account, peer->inbound.origin);
		peer->recheck_proof = true;
		peer->has_gossip = false;
		memset(peer->gossip_root, 0, sizeof peer->gossip_root);
		if (!(peer->flags & (PEER_FLAG_FORKED | PEER_FLAG_FOREIGN_LOG)))
			continue;
		peer->flags &= (uint8_t)~(PEER_FLAG_FORKED | PEER_FLAG_FOREIGN_LOG);
		if (peer->has_list)
			peers_store_entry(m, peer);
	}
	return m->cfg.store->ops->sync(m->cfg.store, e);
}
