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
 * has never presented a log may operate without one, until a contact gossips a tree head. */
#include "base/alloc.h"
#include "base/proto/message_class.h"
#include "client/sessions/directory.h"
#include "client/sessions/groups.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define DAY_MS 86400000ull
/* A failing consistency check raises an alarm after this many failures and this much time. */
#define CONSISTENCY_FAILURES_MAX 8
#define CONSISTENCY_PATIENCE_MS 60000
#define GOSSIP_ROW_LEN (8 + SHA256_LEN + 4 + 8)
#define FORK_REASON "this contact and this device see different key logs from the server"
#define ROW_VERSION 1
#define ROW_LEN (1 + SIGN_PUBLIC_LEN + 16 + 4 + 8 + SHA256_LEN + 8)

static struct keylog_head *pinned_head(const struct session_manager *m, uint64_t account)
{
	return m->log.shards ? map_get(&m->log.heads, 1 + keylog_shard(account, m->log.shards)) :
			       NULL;
}

/* ID of the row that holds the day on which this account's log entry was last checked. */
#define MONITOR_ROW (1ull << 32)
/* ID of the row whose presence sets pin_lost. */
#define PIN_LOST_ROW (MONITOR_ROW + 1)

const struct keylog_head *sessions_key_log_head(const struct session_manager *m, uint64_t account,
						const uint8_t **key)
{
	*key = m->log.key;
	return pinned_head(m, account);
}

/* ---- storage ----------------------------------------------------------------------------- */

static void pin_head(struct session_manager *m, const struct keylog_head *head)
{
	struct keylog_head *h = map_get(&m->log.heads, 1 + head->shard);
	struct buf b = BUF_INIT;

	if (!h) {
		h = xmalloc(sizeof *h);
		map_put(&m->log.heads, 1 + head->shard, h);
	}
	*h = *head;
	m->log.shards = head->shards;
	buf_u8(&b, ROW_VERSION);
	buf_put(&b, m->log.key, sizeof m->log.key);
	buf_put(&b, h->cluster, sizeof h->cluster);
	buf_u32(&b, h->shards);
	buf_u64(&b, h->size);
	buf_put(&b, h->root, sizeof h->root);
	buf_u64(&b, h->time_s);
	sessions_row_put(m, KEYSTORE_KEY_LOG, h->shard, 0, b.data, b.len);
	buf_release(&b);
}

static void record_monitor_day(struct session_manager *m)
{
	uint8_t day[8];

	m->log.monitored_day = sessions_now_ms(m) / DAY_MS;
	put_u64(day, m->log.monitored_day);
	sessions_row_put(m, KEYSTORE_KEY_LOG, MONITOR_ROW, 0, day, sizeof day);
}

void transparency_on_row_lost(struct session_manager *m, uint64_t id)
{
	if (id != MONITOR_ROW)
		sessions_row_put(m, KEYSTORE_KEY_LOG, PIN_LOST_ROW, 0, "", 1);
}

int transparency_load(struct session_manager *m, uint64_t shard)
{
	struct keylog_head *h = xcalloc(1, sizeof *h);
	struct buf b = BUF_INIT;
	int rv = sessions_row_get(m, KEYSTORE_KEY_LOG, shard, 0, &b);
	struct cursor c;

	if (!rv && shard >= MONITOR_ROW) {
		if (shard == MONITOR_ROW && b.len == 8)
			m->log.monitored_day = get_u64(b.data);
		m->log.pin_lost |= shard == PIN_LOST_ROW;
		free(h);
		buf_release(&b);
		return 0;
	}
	if (!rv && (b.len != ROW_LEN || b.data[0] != ROW_VERSION))
		rv = ERR_VERSION;
	if (rv) {
		free(h);
		buf_release(&b);
		return rv;
	}
	c = cursor_of(b.data + 1, b.len - 1);
	memcpy(m->log.key, cursor_bytes(&c, SIGN_PUBLIC_LEN), SIGN_PUBLIC_LEN);
	memcpy(h->cluster, cursor_bytes(&c, 16), 16);
	h->shard = (uint32_t)shard;
	m->log.shards = h->shards = cursor_u32(&c);
	h->size = cursor_u64(&c);
	memcpy(h->root, cursor_bytes(&c, SHA256_LEN), SHA256_LEN);
	h->time_s = cursor_u64(&c);
	map_put(&m->log.heads, 1 + shard, h);
	buf_release(&b);
	return 0;
}

void transparency_free(struct session_manager *m)
{
	struct keylog_head *h;

	while ((h = map_any(&m->log.heads))) {
		map_del(&m->log.heads, 1 + h->shard);
		free(h);
	}
	map_release(&m->log.heads);
}

int sessions_key_log_reset(struct session_manager *m, struct err *e)
{
	MAP_FOREACH(slot, &m->log.heads)
		sessions_row_put(m, KEYSTORE_KEY_LOG, slot->key - 1, 0, NULL, 0);
	sessions_row_put(m, KEYSTORE_KEY_LOG, PIN_LOST_ROW, 0, NULL, 0);
	m->log.pin_lost = false;
	transparency_free(m);
	map_init(&m->log.heads);
	m->log.shards = 0;
	MAP_FOREACH(slot, &m->contacts) {
		struct sessions_contact *contact = slot->val;

		contact->recheck_proof = true;
		contact->gossip_day = 0;
		if (!(contact->flags & CONTACT_FLAG_FORKED))
			continue;
		contact->flags &= (uint8_t)~CONTACT_FLAG_FORKED;
		if (contact->has_list)
			contacts_store_entry(m, contact);
	}
	return m->cfg.store->ops->sync(m->cfg.store, e);
}

/* ---- device list lookups ----------------------------------------------------------------- */

void transparency_lookup_path(const struct session_manager *m, uint64_t account, char *path,
			      size_t size)
{
	const struct keylog_head *h = pinned_head(m, account);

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
				    m->log.shards ? m->log.key : s->key, e);

	MAP_FOREACH(slot, &m->log.heads)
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
		rv = keylog_proof_verify(&proof, &head, pinned_head(m, account), account, &leaf, e);
	if (rv)
		return rv;
	if (s->list.len)
		sha256(s->list.data, s->list.len, hash);
	if (memcmp(hash, leaf.epoch ? leaf.list : erased, sizeof hash))
		return err_set(e, ERR_SIGNATURE,
			       "the device list from the server does not match the key log");
	if (!m->log.shards)
		memcpy(m->log.key, s->key, sizeof m->log.key);
	pin_head(m, &head);
	return 0;
}

static void mark_unproven(struct session_manager *m, struct sessions_contact *contact,
			  const char *reason)
{
	contact->flags |= CONTACT_FLAG_UNPROVEN;
	contact->recheck_proof = false;
	contact->not_found = !contact->has_list; /* do not block group messages on this member */
	if (contact->has_list)
		contacts_store_entry(m, contact);
	sessions_emit(m, SESSIONS_EV_ALARM, contact->account, reason);
}

/* Returns true if the proven list is at least as new as one that the server has accepted. Lookups
 * are linearizable, so a lagging replica cannot explain an older one. */
static bool log_has_own_list(const struct session_manager *m,
			     const struct sessions_contact *own_account, const struct buf *proven)
{
	uint32_t accepted = m->primary		  ? m->published_epoch :
			    own_account->has_list ? own_account->list.epoch :
						    0;
	struct devlist l;

	return !accepted ||
	       (devlist_decode(&l, proven->data, proven->len, NULL) == 0 && l.epoch >= accepted);
}

/* Sending is not blocked: the contacts' proofs are valid, and only the operator can repair this. */
static void check_own_entry(struct session_manager *m, const struct sessions_contact *own_account,
			    const struct buf *proven)
{
	if (log_has_own_list(m, own_account, proven))
		record_monitor_day(m);
	else
		sessions_emit(m, SESSIONS_EV_ALARM, own_account->account,
			      "this account's latest device list is missing from the key log");
}

bool transparency_on_lookup(struct session_manager *m, struct sessions_contact *contact,
			    unsigned status, const char *body, size_t n)
{
	struct directory_search s = { 0 };
	struct err e = { 0 };

	if (status == 404 && !m->log.shards && !m->log.pin_lost) {
		m->log.unsupported = true;
		return false;
	}
	if (m->log.pin_lost)
		err_set(&e, ERR_CORRUPT,
			"this device's pinned key log was corrupt, and must be reset");
	else if (status != 200)
		err_set(&e, ERR_SIGNATURE,
			"the server no longer provides key log proofs for device lists");
	else if (directory_parse_search(body, n, &s))
		err_set(&e, ERR_FORMAT, "the server returned a malformed key log proof");
	else
		verify_search(m, contact->account, &s, &e);
	if (!e.code && contact->flags & CONTACT_FLAG_FORKED)
		err_set(&e, ERR_SIGNATURE, FORK_REASON);
	if (e.code) {
		mark_unproven(m, contact, e.msg);
	} else {
		bool was_unproven = contact->flags & CONTACT_FLAG_UNPROVEN;

		contact->flags &= (uint8_t)~CONTACT_FLAG_UNPROVEN;
		contact->not_found = !s.list.len && !contact->has_list;
		if (s.list.len)
			contacts_accept_list(m, contact, s.list.data, s.list.len);
		if (was_unproven && contact->has_list)
			contacts_store_entry(m, contact);
		if (contact->account == m->cfg.account)
			check_own_entry(m, contact, &s.list);
	}
	directory_search_release(&s);
	return true;
}

/* An account takeover appears in the log as a device list that this account did not create. */
void transparency_monitor_self(struct session_manager *m)
{
	if ((m->published_epoch || !m->primary) &&
	    m->log.monitored_day != sessions_now_ms(m) / DAY_MS)
		sessions_lookup(m, m->cfg.account);
}

/* ---- tree head gossip -------------------------------------------------------------------- */

void transparency_attach_head(const struct session_manager *m, uint64_t to, struct content *c)
{
	const struct keylog_head *h = is_group_id(to) ? NULL : pinned_head(m, to);

	if (!h || !h->size || content_class(c->kind) != CLASS_MESSAGE)
		return;
	c->head_size = h->size;
	memcpy(c->head_root, h->root, sizeof c->head_root);
}

/* Stores a pending check, or deletes a finished one. Otherwise the server could evade the check by
 * failing it until the process exits or hands the device over. */
static void store_gossip(struct session_manager *m, const struct sessions_contact *contact)
{
	struct buf b = BUF_INIT;

	if (contact->want_consistency) {
		buf_u64(&b, contact->gossip_size);
		buf_put(&b, contact->gossip_root, sizeof contact->gossip_root);
		buf_u32(&b, contact->consistency_failures);
		buf_u64(&b, contact->consistency_failed_ms);
	}
	sessions_row_put(m, KEYSTORE_GOSSIP, contact->account, 0, b.data, b.len);
	buf_release(&b);
}

void transparency_load_gossip(struct session_manager *m, uint64_t account)
{
	struct buf b = BUF_INIT;

	if (sessions_row_get(m, KEYSTORE_GOSSIP, account, 0, &b) == 0 && b.len == GOSSIP_ROW_LEN) {
		struct sessions_contact *contact = contacts_find_or_add(m, account);
		struct cursor c = cursor_of(b.data, b.len);

		contact->want_consistency = true;
		contact->gossip_size = cursor_u64(&c);
		memcpy(contact->gossip_root, cursor_bytes(&c, SHA256_LEN), SHA256_LEN);
		contact->consistency_failures = cursor_u32(&c);
		contact->consistency_failed_ms = cursor_u64(&c);
	}
	buf_release(&b);
}

void transparency_resume_gossip(struct session_manager *m)
{
	bool pending = false;

	MAP_FOREACH(slot, &m->contacts)
		pending |= ((const struct sessions_contact *)slot->val)->want_consistency;
	if (pending && !pinned_head(m, m->cfg.account))
		sessions_lookup(m, m->cfg.account);
}

static void finish_comparison(struct session_manager *m, struct sessions_contact *contact,
			      bool consistent)
{
	contact->want_consistency = false;
	store_gossip(m, contact);
	if (!consistent) {
		contact->flags |= CONTACT_FLAG_FORKED;
		mark_unproven(m, contact,
			      m->log.unsupported ?
				      "this contact sees a key log, but the server reports to "
				      "this device that it has none" :
				      FORK_REASON);
	}
	/* The comparison counts towards sessions_pending_count(), so report its completion. */
	sessions_emit(m, SESSIONS_EV_CAUGHT_UP, contact->account, NULL);
}

/* One check per contact and day is enough, because forked logs never become consistent again. */
void transparency_on_gossip(struct session_manager *m, struct sessions_contact *contact,
			    const struct content *c)
{
	const struct keylog_head *h = pinned_head(m, m->cfg.account);
	uint64_t day = sessions_now_ms(m) / DAY_MS;

	if (!c->head_size || c->head_size > TLOG_SIZE_MAX || contact->account == m->cfg.account ||
	    contact->want_consistency || contact->gossip_day == day)
		return;
	if (!h)
		sessions_lookup(m, m->cfg.account);
	m->log.unsupported = false; /* the server may have enabled the log since */
	contact->gossip_day = day;
	contact->gossip_size = c->head_size;
	memcpy(contact->gossip_root, c->head_root, sizeof contact->gossip_root);
	contact->want_consistency = true;
	contact->consistency_failures = 0;
	contact->consistency_retry_us = 0;
	store_gossip(m, contact);
}

bool transparency_consistency_due(struct session_manager *m, struct sessions_contact *contact)
{
	const struct keylog_head *h = pinned_head(m, m->cfg.account);
	const struct sessions_contact *own_account = contacts_find(m, m->cfg.account);

	if (!contact->want_consistency || clock_us(m->cfg.clock) < contact->consistency_retry_us)
		return false;
	if (h && h->size != contact->gossip_size)
		return true;
	if (h)
		finish_comparison(m, contact,
				  memcmp(h->root, contact->gossip_root, sizeof h->root) == 0);
	else if (!own_account || !own_account->want_list)
		/* The lookup pinned no head. If its proof failed, it has already raised an alarm,
		 * so report only a server that claims to have no log. */
		finish_comparison(m, contact, !m->log.unsupported);
	return false;
}

void transparency_consistency_path(const struct session_manager *m,
				   const struct sessions_contact *contact, char *path, size_t size)
{
	const struct keylog_head *h = pinned_head(m, m->cfg.account);
	bool newer = contact->gossip_size > h->size;

	snprintf(path, size, "/v1/transparency/consistency?shard=%u&from=%" PRIu64 "&to=%" PRIu64,
		 h->shard, newer ? h->size : contact->gossip_size,
		 newer ? contact->gossip_size : h->size);
}

/* An error proves nothing, so the check is repeated. A server that keeps failing it could be hiding
 * a fork. Returns false if another attempt is due. */
static bool give_up_consistency(struct session_manager *m, struct sessions_contact *contact,
				unsigned status)
{
	uint64_t now_ms = sessions_now_ms(m);

	/* No response counts as an error only while the server is otherwise reachable. */
	if (status == 0 && !(m->client && delivery_state(m->client) == DELIVERY_LIVE))
		return false;
	if (contact->consistency_failures++ == 0 || now_ms < contact->consistency_failed_ms)
		contact->consistency_failed_ms = now_ms;
	contact->want_consistency = contact->consistency_failures < CONSISTENCY_FAILURES_MAX ||
				    now_ms - contact->consistency_failed_ms <
					    CONSISTENCY_PATIENCE_MS;
	store_gossip(m, contact);
	if (contact->want_consistency)
		return false;
	contact->gossip_day = 0; /* check again on the next message */
	mark_unproven(
		m, contact,
		"the server does not prove that this contact and this device see the same key "
		"log");
	return true;
}

bool transparency_on_consistency(struct session_manager *m, struct sessions_contact *contact,
				 unsigned status, const char *body, size_t n)
{
	const struct keylog_head *h = pinned_head(m, m->cfg.account);
	tlog_hash hashes[TLOG_PROOF_MAX];
	unsigned count = 0;
	bool consistent;

	if (h && status != 200 && status != 404)
		return give_up_consistency(m, contact, status);
	if (!h) {
		consistent = true; /* the user has reset the pinned logs meanwhile */
	} else if (status == 404 || directory_parse_consistency(body, n, hashes, &count)) {
		consistent = false;
	} else if (contact->gossip_size > h->size) {
		consistent = tlog_verify_consistency(h->size, h->root, contact->gossip_size,
						     contact->gossip_root, hashes, count);
	} else {
		consistent = tlog_verify_consistency(contact->gossip_size, contact->gossip_root,
						     h->size, h->root, hashes, count);
	}
	finish_comparison(m, contact, consistent);
	return true;
}
