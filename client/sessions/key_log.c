/* Verifies the responses of the key transparency log, and stores this device's view of it. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cluster/slot.h"
#include "base/codec/big_endian.h"
#include "base/proto/message_class.h"
#include "base/minmax.h"
#include "client/sessions/directory.h"
#include "client/sessions/deferred.h"
#include "client/sessions/key_log.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/peers.h"
#include "client/sessions/restore.h"
#include "client/sessions/used_lists.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define REUSE_US (60 * 1000000ull)
#define RESET_GRACE_S (30 * 86400)
#define HEAD_SKEW_S 600 /* between the clocks of a lost cluster and the restored one */
#define BACKLOG_OPEN UINT64_MAX

#define TABLE "client/sessions/key_log.tbl"
#include "base/codec/schema_declare.inc"
#define TABLE "client/sessions/key_log.tbl"
#include "base/codec/schema_define.inc"

struct pinned_key_log {
	struct key_log_row row;	 /* its `witnesses` point into the next field */
	struct buf witnesses;	 /* verifier keys, each with a varint length */
	struct keylog_head head; /* decoded from `row` */
	uint32_t generation;	 /* changes when a log is pinned or discarded */
	uint64_t reuse_until_us;
};

/* ---- The pinned head --------------------------------------------------------------------- */

static void store_row(struct session_manager *m)
{
	struct buf b = BUF_INIT;

	m->log->row.witnesses = buf_bytes(&m->log->witnesses);
	key_log_row_put(&b, &m->log->row);
	sessions_row_put(m, KEYSTORE_KEY_LOG, 0, 0, b.data, b.len);
	buf_release(&b);
}

void key_log_open(struct session_manager *m)
{
	m->log = xcalloc(1, sizeof *m->log);
}

void key_log_free(struct session_manager *m)
{
	buf_release(&m->log->witnesses);
	free(m->log);
}

void key_log_on_row_lost(struct session_manager *m)
{
	m->log->row.lost = true;
	store_row(m);
}

static void adopt_row(struct pinned_key_log *log, const struct key_log_row *row)
{
	log->row = *row;
	buf_clear(&log->witnesses);
	buf_put(&log->witnesses, row->witnesses.data, row->witnesses.len);
	log->row.witnesses = buf_bytes(&log->witnesses);
	memcpy(log->head.cluster, row->cluster, sizeof log->head.cluster);
	keylog_gossip_get(&log->head, row->head);
}

int key_log_load(struct session_manager *m)
{
	struct key_log_row row;
	struct buf b = BUF_INIT;
	int rv = sessions_row_get(m, KEYSTORE_KEY_LOG, 0, 0, &b);

	if (!rv && !key_log_row_get(&row, b.data, b.len))
		rv = ERR_VERSION;
	if (!rv)
		adopt_row(m->log, &row);
	buf_release(&b);
	return rv;
}

static void collect_label_row(void *rows, const struct client_row *row)
{
	if (row->table == KEYSTORE_LABEL || row->table == KEYSTORE_GOSSIP)
		buf_put(rows, &(struct client_row){ row->table, row->id, row->sub, NULL, 0 },
			sizeof *row);
}

static void delete_labels(struct session_manager *m)
{
	struct buf rows = BUF_INIT;

	key_rows_each(&m->rows, collect_label_row, &rows);
	for (size_t at = 0; at < rows.len; at += sizeof(struct client_row))
		sessions_write_row(m, (const void *)(rows.data + at));
	buf_release(&rows);
}

void key_log_reset(struct session_manager *m)
{
	struct key_log_row row = { .reset_s = sessions_now_ms(m) / 1000 };

	delete_labels(m);
	memcpy(row.former_key, m->log->row.pinned ? m->log->row.key : m->log->row.former_key,
	       sizeof row.former_key);
	m->log->row = row;
	m->log->head = (struct keylog_head){ 0 };
	m->log->generation++;
	m->log->reuse_until_us = 0;
	buf_clear(&m->log->witnesses);
	store_row(m);
}

const struct keylog_head *key_log_head(const struct session_manager *m, const uint8_t **key)
{
	*key = m->log->row.key;
	return m->log->row.pinned ? &m->log->head : NULL;
}

bool key_log_expects_restore(const struct session_manager *m)
{
	return m->log->row.pinned && m->engine && delivery_epoch(m->engine) > m->log->head.epoch;
}

/* The checks of the key log are relaxed for a time that the server cannot extend. */
static bool in_restore_grace(const struct session_manager *m, uint64_t time_ms)
{
	uint64_t restored_s = m->log->row.restored_s;

	return restored_s && time_ms / 1000 < restored_s + RESET_GRACE_S;
}

bool key_log_restore_is_recent(const struct session_manager *m)
{
	return in_restore_grace(m, sessions_now_ms(m)) ||
	       (m->log->row.restored_s && m->engine && delivery_server_time_ms(m->engine) &&
		delivery_server_time_ms(m->engine) / 1000 <
			m->log->row.restored_head_s + RESET_GRACE_S);
}

/* Compares the shards that the IDs mapped to when the cluster was created. Resharding may have
 * moved them since, but a client does not know the current mapping. Until a log is pinned,
 * everything counts as one shard. */
bool key_log_same_shard(const struct session_manager *m, uint64_t a, uint64_t b)
{
	uint32_t shards = m->log->row.shards;

	return !shards || slot_initial_shard(slot_of_key(a), shards) ==
				  slot_initial_shard(slot_of_key(b), shards);
}

static bool same_tree(const struct keylog_head *a, const struct keylog_head *b)
{
	return a->size == b->size && memcmp(a->root, b->root, sizeof a->root) == 0;
}

static void pin_head(struct session_manager *m, const struct keylog_head *head,
		     const struct directory_search *response)
{
	struct pinned_key_log *log = m->log;

	if (!log->row.pinned) {
		log->generation++;
		log->row.pinned = true;
		log->row.first_epoch = head->epoch;
		log->row.shards = response->shards;
		memcpy(log->row.key, response->key, sizeof log->row.key);
		memcpy(log->row.cluster, head->cluster, sizeof log->row.cluster);
	}
	if (!log->row.quorum && response->quorum) {
		log->row.quorum = response->quorum;
		buf_put(&log->witnesses, response->witnesses.data, response->witnesses.len);
	}
	log->head = *head;
	keylog_gossip_put(log->row.head, head);
	store_row(m);
}

/* ---- Labels ------------------------------------------------------------------------------ */

static struct client_row label_row_key(const struct keylog_label *label)
{
	uint8_t path[SHA256_LEN];

	keylog_label_path(label, path);
	return (struct client_row){ .id = get_be64(path) >> 1, .sub = get_be32(path + 8) };
}

static bool decode_label(const struct buf *b, struct keylog_label *label,
			 struct keylog_label_state *state)
{
	struct label_row row;

	if (!label_row_get(&row, b->data, b->len) || !keylog_label_parse(label, row.label))
		return false;
	*state = (struct keylog_label_state){ .versions = row.versions,
					      .since = row.since,
					      .checked = row.checked };
	memcpy(state->history, row.history, sizeof state->history);
	return true;
}

static struct keylog_label_state load_label(const struct session_manager *m,
					    struct keylog_label label)
{
	struct client_row key = label_row_key(&label);
	struct keylog_label_state state = { 0 };
	struct buf b = BUF_INIT;

	if (!sessions_row_get(m, KEYSTORE_LABEL, key.id, key.sub, &b))
		decode_label(&b, &label, &state);
	buf_release(&b);
	return state;
}

static struct label_row make_label_row(const struct keylog_label *label,
				       const struct keylog_label_state *state)
{
	struct label_row row = { .versions = state->versions,
				 .since = state->since,
				 .checked = state->checked };

	keylog_label_text(label, row.label);
	memcpy(row.history, state->history, sizeof row.history);
	return row;
}

static void store_label(struct session_manager *m, const struct keylog_label *label,
			struct label_row row)
{
	struct client_row key = label_row_key(label);
	struct buf b = BUF_INIT;

	label_row_put(&b, &row);
	sessions_row_put(m, KEYSTORE_LABEL, key.id, key.sub, b.data, b.len);
	buf_release(&b);
}

void key_log_forget_account(struct session_manager *m, uint64_t account)
{
	struct keylog_label label = keylog_account_label(account);
	struct client_row key = label_row_key(&label);

	sessions_row_put(m, KEYSTORE_LABEL, key.id, key.sub, NULL, 0);
	sessions_row_put(m, KEYSTORE_GOSSIP, account, 0, NULL, 0);
	sessions_row_put(m, KEYSTORE_USED_LISTS, account, 0, NULL, 0);
}

struct due_labels {
	const struct session_manager *m;
	struct buf *labels;
};

static void collect_due_label(void *arg, const struct client_row *row)
{
	struct due_labels *d = arg;
	struct keylog_label_state state;
	struct keylog_label label;
	struct buf b = BUF_INIT;

	if (!sessions_decrypt_row(d->m->cfg.vault, row, KEYSTORE_LABEL, &b) &&
	    decode_label(&b, &label, &state) && keylog_label_is_due(&state, d->m->log->head.size))
		buf_put(d->labels, &label, sizeof label);
	buf_release(&b);
}

void key_log_list_due(const struct session_manager *m, struct buf *labels)
{
	key_rows_each(&m->rows, collect_due_label, &(struct due_labels){ m, labels });
	MAP_FOREACH(slot, &m->peers) {
		const struct keylog_label label = keylog_account_label(slot->key);

		if (((const struct sessions_peer *)slot->val)->has_gossip ||
		    used_lists_first_unproven(m, slot->key))
			buf_put(labels, &label, sizeof label);
	}
}

/* ---- Linking ----------------------------------------------------------------------------- */

static const struct keylog_label number_key_label = { .kind = KEYLOG_OPRF_KEY };

size_t key_log_export(const struct session_manager *m, uint8_t out[LINKING_KEY_LOG_MAX])
{
	const struct keylog_label_state state = load_label(m, number_key_label);
	const struct granted_key_log granted = { m->log->row,
						 make_label_row(&number_key_label, &state) };
	struct buf b = BUF_INIT;
	size_t len;

	granted_key_log_put(&b, &granted);
	len = b.len;
	AN(len <= LINKING_KEY_LOG_MAX); /* directory.c limits the witnesses */
	memcpy(out, b.data, len);
	buf_release(&b);
	return len;
}

bool key_log_import(struct session_manager *m, struct bytes exported)
{
	struct granted_key_log granted;

	if (!granted_key_log_get(&granted, exported.data, exported.len))
		return false;
	if (key_log_load(m) == 0 && m->log->row.pinned)
		return true;
	granted.log.backlog_end = 0; /* a new device starts at the end of the inbox */
	adopt_row(m->log, &granted.log);
	store_row(m);
	if (granted.number_key.versions)
		store_label(m, &number_key_label, granted.number_key);
	return true;
}

/* ---- Restores ---------------------------------------------------------------------------- */

/* The pinned keys and witnesses stay. So does the key for phone numbers, because under another one
 * a number has a label that its owner does not monitor. */
static void follow_restore(struct session_manager *m, const struct keylog_head *head,
			   const struct directory_search *response)
{
	struct key_log_row *row = &m->log->row;

	delete_labels(m);
	memmove(row->former_epochs + 1, row->former_epochs,
		sizeof row->former_epochs - sizeof *row->former_epochs);
	row->former_epochs[0] = m->log->head.epoch;
	row->n_former += row->n_former < KEY_LOG_FORMER_EPOCHS;
	row->restored_s = sessions_now_ms(m) / 1000;
	row->restored_head_s = head->time_s;
	row->backlog_end = BACKLOG_OPEN;
	m->log->generation++;
	m->log->reuse_until_us = 0;
	pin_head(m, head, response);
	restore_begin(m, response->lost_since_ms);
}

bool key_log_awaits_backlog(const struct session_manager *m)
{
	return m->log->row.backlog_end == BACKLOG_OPEN;
}

void key_log_poll(struct session_manager *m)
{
	if (!key_log_awaits_backlog(m) || delivery_state(m->engine) != DELIVERY_LIVE ||
	    delivery_epoch(m->engine) != m->log->head.epoch)
		return;
	m->log->row.backlog_end = delivery_cursor(m->engine);
	store_row(m);
	delivery_keys_ready(m->engine, 0);
}

/* An epoch that this device has never seen does not count, because it may have existed only for
 * the sender of the head. */
static bool is_former_epoch(const struct session_manager *m, uint32_t epoch)
{
	for (uint32_t i = 0; i < m->log->row.n_former; i++)
		if (epoch == m->log->row.former_epochs[i])
			return true;
	return false;
}

/* Returns true if a record with the head of a former epoch can be from the backup. A direct message
 * was then in the inbox from the start. A group's shard may copy its messages later, so only their
 * dates remain. */
static bool predates_restore(const struct session_manager *m, const struct keylog_head *head,
			     const struct client_record *r)
{
	const struct key_log_row *row = &m->log->row;
	uint64_t arrived_ms = sessions_now_ms(m);

	/* The clock may have changed in either direction while the record was deferred. */
	if (m->deferred->retrying)
		arrived_ms = min_u64(arrived_ms, m->deferred->retrying->since_ms);
	return in_restore_grace(m, arrived_ms) &&
	       (r->n <= row->backlog_end ||
		(r->group && head->time_s <= row->restored_head_s + HEAD_SKEW_S));
}

/* ---- Gossip ------------------------------------------------------------------------------ */

void key_log_attach_head(const struct session_manager *m, struct content *c)
{
	bool shown = content_class(c->kind) == CLASS_MESSAGE || c->kind == CONTENT_EDIT ||
		     c->kind == CONTENT_REACTION || c->kind == CONTENT_RESEND;

	c->head = m->log->row.pinned && shown ? bytes_of(m->log->row.head, KEYLOG_GOSSIP_LEN) :
						bytes_of(NULL, 0);
}

void key_log_update_head(const struct session_manager *m, struct buf *content)
{
	struct keylog_head head;
	struct content c;

	if (!m->log->row.n_former || !content_read(&c, &m->cfg.format, buf_bytes(content)) ||
	    !c.head.len)
		return;
	keylog_gossip_get(&head, c.head.data);
	if (head.epoch < m->log->head.epoch)
		memcpy(content->data + (c.head.data - content->data), m->log->row.head,
		       KEYLOG_GOSSIP_LEN);
}

/* Contacts that have not reset yet still send heads of the discarded log. That log has an earlier
 * epoch or another key, so two devices that are shown forks of it never both ignore the other. */
static bool predates_reset(const struct session_manager *m, const struct keylog_head *head)
{
	const struct key_log_row *row = &m->log->row;

	return sessions_now_ms(m) / 1000 - row->reset_s < RESET_GRACE_S &&
	       (head->epoch < row->first_epoch ||
		memcmp(row->former_key, row->key, sizeof row->key) != 0) &&
	       keylog_head_is_signed(head, row->former_key);
}

/* Raises one alarm about a peer that is no stranger, without blocking messages to it. */
static void report_other_log(struct session_manager *m, struct sessions_peer *peer,
			     const char *reason)
{
	if (peer->flags & (PEER_FLAG_FOREIGN_LOG | PEER_FLAG_STRANGER))
		return;
	peer->flags |= PEER_FLAG_FOREIGN_LOG;
	if (peer->has_list)
		peers_store_entry(m, peer);
	sessions_emit(m, SESSIONS_EV_ALARM, peer->account, reason);
}

/* A peer in an earlier epoch has yet to follow a restore, and will then see this log. */
static void mark_forked(struct session_manager *m, struct sessions_peer *peer,
			const struct keylog_head *head)
{
	if (head->epoch < m->log->head.epoch) {
		report_other_log(m, peer,
				 "this contact sees a key log that the server has replaced; either "
				 "the server was restored from a backup, or it is dishonest");
		return;
	}
	peer->flags |= PEER_FLAG_FORKED;
	peers_mark_unproven(m, peer, KEY_LOG_FORKED);
}

static bool read_gossip(const struct session_manager *m, const struct sessions_peer *peer,
			struct keylog_head *out)
{
	struct buf b = BUF_INIT;
	bool found = peer && peer->has_gossip &&
		     !sessions_row_get(m, KEYSTORE_GOSSIP, peer->account, 0, &b) &&
		     b.len == KEYLOG_GOSSIP_LEN;

	if (found)
		keylog_gossip_get(out, b.data);
	buf_release(&b);
	return found;
}

bool key_log_on_gossip(struct session_manager *m, struct sessions_peer *peer,
		       const struct client_record *r, const uint8_t gossip[KEYLOG_GOSSIP_LEN])
{
	struct keylog_head head = m->log->head, pending;

	keylog_gossip_get(&head, gossip);
	if (is_former_epoch(m, head.epoch)) {
		if (!predates_restore(m, &head, r))
			report_other_log(m, peer,
					 "this contact still sees the key log from before the "
					 "restore; either the contact or the server is dishonest");
		return false;
	}
	if (!m->log->row.pinned || !head.size || same_tree(&head, &m->log->head) ||
	    peer->flags & PEER_FLAG_FORKED ||
	    !memcmp(head.root, peer->gossip_root, sizeof head.root) || predates_reset(m, &head))
		return false;
	if (head.size > KEYLOG_SIZE_MAX || !keylog_head_is_signed(&head, m->log->row.key)) {
		/* Any device can invent such a head. */
		report_other_log(m, peer,
				 "this contact claims to see a key log with another signing key; "
				 "either the contact or the server is dishonest");
	} else if (head.size == m->log->head.size && head.epoch <= m->log->head.epoch) {
		mark_forked(m, peer, &head);
	} else if (!read_gossip(m, peer, &pending) || pending.epoch < head.epoch ||
		   (pending.epoch == head.epoch && pending.size < head.size)) {
		/* The row keeps the server from stalling the check until the process exits. */
		sessions_row_put(m, KEYSTORE_GOSSIP, peer->account, 0, gossip, KEYLOG_GOSSIP_LEN);
		peer->has_gossip = true;
		memcpy(peer->gossip_root, head.root, sizeof head.root);
		return true;
	}
	return false;
}

/* Returns an account with an unchecked head, if possible `preferred`, or else 0. */
static uint64_t find_gossip(const struct session_manager *m, uint64_t preferred,
			    struct keylog_head *out)
{
	if (preferred && read_gossip(m, peers_find(m, preferred), out))
		return preferred;
	MAP_FOREACH(slot, &m->peers)
		if (read_gossip(m, slot->val, out))
			return ((const struct sessions_peer *)slot->val)->account;
	return 0;
}

/* The peer may have sent a newer head meanwhile, which then stays. */
static void finish_gossip(struct session_manager *m, const struct key_log_search *s,
			  bool consistent)
{
	struct sessions_peer *peer = peers_find(m, s->gossiping_peer);
	struct keylog_head pending;

	if (!read_gossip(m, peer, &pending))
		return;
	if (!consistent || same_tree(&pending, &s->peer_head)) {
		peer->has_gossip = false;
		sessions_row_put(m, KEYSTORE_GOSSIP, peer->account, 0, NULL, 0);
	}
	if (!consistent)
		mark_forked(m, peer, &s->peer_head);
}

/* ---- Searches ---------------------------------------------------------------------------- */

uint32_t key_log_own_epoch(const struct session_manager *m)
{
	const struct sessions_peer *own_account = peers_find(m, m->cfg.account);

	if (sessions_has_unpublished_list(m) &&
	    (m->own->replay_epoch || sessions_has_unpublished_removal(m)))
		return 0;
	if (m->own->primary)
		return m->own->published_epoch;
	return own_account && own_account->has_list && !(own_account->flags & PEER_FLAG_RESTORED) ?
		       own_account->list.epoch :
		       0;
}

void key_log_prepare(struct session_manager *m, struct key_log_search *s, struct keylog_label label,
		     uint32_t first)
{
	*s = (struct key_log_search){ .query = { .label = label,
						 .known = load_label(m, label),
						 .from = m->log->head.size,
						 .first = first },
				      .pinned = m->log->head,
				      .reuse = clock_us(m->cfg.clock) < m->log->reuse_until_us &&
					       !key_log_expects_restore(m),
				      .nonce = 1 + rand_below(m->cfg.rand, KEYLOG_SIZE_MAX),
				      .generation = m->log->generation };
	if (keylog_label_account(&label) == m->cfg.account && !first)
		s->own_epoch = key_log_own_epoch(m);
	s->needs_lists = label.kind == KEYLOG_ACCOUNT &&
			 (!first || keylog_label_account(&label) == m->cfg.account);
	s->gossiping_peer = find_gossip(m, keylog_label_account(&label), &s->peer_head);
	s->query.peer = s->gossiping_peer ? s->peer_head.size : 0;
}

void key_log_format_path(const struct key_log_search *s, char path[KEY_LOG_PATH_SIZE])
{
	const struct keylog_query *q = &s->query;
	char label[KEYLOG_LABEL_SIZE];

	snprintf(path, KEY_LOG_PATH_SIZE,
		 "/v1/transparency/search?label=%s&from=%" PRIu64 "&peer=%" PRIu64 "&since=%" PRIu64
		 "&checked=%" PRIu64 "&versions=%u&first=%u&epoch=%u&reuse=%d&nonce=%" PRIu64,
		 keylog_label_text(&q->label, label), q->from, q->peer, q->known.since,
		 q->known.checked, q->known.versions, q->first, s->pinned.epoch, s->reuse,
		 s->nonce);
}

static enum key_log_verdict refuse(enum key_log_verdict verdict, struct err *e, const char *reason)
{
	err_set(e, ERR_SIGNATURE, "%s", reason);
	return verdict;
}

static bool is_recent(const struct session_manager *m, uint64_t time_s)
{
	uint64_t now_s = sessions_now_ms(m) / 1000;

	return time_s > now_s || now_s - time_s <= KEY_LOG_COSIGNATURE_MAX_AGE_S;
}

/* Until witnesses are pinned, those that the response names must have cosigned it. */
static enum key_log_verdict check_cosignatures(const struct session_manager *m,
					       const struct note *note,
					       const struct directory_search *response,
					       struct err *e)
{
	const struct buf *keys = m->log->row.quorum ? &m->log->witnesses : &response->witnesses;
	unsigned quorum = m->log->row.quorum ? m->log->row.quorum : response->quorum;
	unsigned valid = 0, recent = 0;

	for (struct cursor c = cursor_of(keys->data, keys->len); cursor_left(&c) && !c.bad;) {
		size_t n;
		const char *text = (const char *)cursor_lv(&c, NOTE_MAX, &n);
		struct note_key key;
		uint64_t time_s;

		if (c.bad || note_key_parse(&key, text, n, NULL) ||
		    note_verify(note, &key, &time_s))
			continue;
		valid++;
		recent += is_recent(m, time_s);
	}
	if (valid < quorum)
		return refuse(
			KEY_LOG_NOT_COSIGNED, e,
			"the key log is not cosigned by the witnesses that this device knows");
	if (recent < quorum)
		return refuse(KEY_LOG_OUTDATED, e,
			      "the key log's cosignatures are over a day old, or this device's "
			      "date is wrong");
	return KEY_LOG_PROVEN;
}

static enum key_log_verdict read_head(const struct session_manager *m,
				      const struct key_log_search *s,
				      const struct directory_search *response,
				      struct keylog_head *head, struct err *e)
{
	const struct key_log_row *pin = &m->log->row;
	const uint8_t *key = pin->pinned ? pin->key : response->key;
	enum key_log_verdict verdict;
	struct note note;
	int rv;

	*head = s->pinned;
	if (!response->head.len && s->reuse)
		return KEY_LOG_PROVEN;
	if (note_parse(&note, response->head.data, response->head.len, NULL))
		return refuse(KEY_LOG_MALFORMED, e, "the key log's tree head is malformed");
	rv = keylog_head_read(head, &note, key, e);
	if (rv)
		return rv == ERR_FORMAT ? KEY_LOG_MALFORMED : KEY_LOG_CONTRADICTED;
	if (pin->pinned && memcmp(head->cluster, pin->cluster, sizeof pin->cluster) != 0)
		return refuse(KEY_LOG_CONTRADICTED, e,
			      "the server returned the key log of another cluster");
	/* Peers would take a fork in an earlier epoch for the log from before a restore. */
	if (head->epoch < s->pinned.epoch)
		return refuse(KEY_LOG_CONTRADICTED, e,
			      "the server returned a key log that a restore has replaced");
	verdict = check_cosignatures(m, &note, response, e);
	if (verdict == KEY_LOG_PROVEN &&
	    !keylog_verify_nonce(response->signature, head, s->nonce, key))
		return refuse(KEY_LOG_OUTDATED, e, "the key log's tree head is not a current one");
	return verdict;
}

/* Assigns each record its list. Returns false unless they match. */
static bool match_lists(struct key_log_answer *a, bool *incomplete)
{
	struct cursor c = cursor_of(a->storage.data, a->storage.len);

	for (unsigned i = 0; i < a->proof.n_records; i++) {
		struct devlist list;

		if (keymap_is_empty(a->proof.records[i].value))
			continue;
		*incomplete = cursor_done(&c);
		a->lists[i].data = cursor_lv(&c, DEVLIST_BYTES_MAX, &a->lists[i].len);
		if (c.bad || devlist_decode(&list, a->lists[i].data, a->lists[i].len, NULL) ||
		    list.epoch != a->proof.first + i ||
		    memcmp(list.hash, a->proof.records[i].value, SHA256_LEN) != 0)
			return false;
	}
	return cursor_done(&c);
}

static enum key_log_verdict check_proof(const struct session_manager *m,
					const struct key_log_search *s,
					const struct keylog_head *head, const struct buf *proof,
					struct key_log_answer *out, struct err *e)
{
	const struct keylog_query *q = &s->query;
	int rv = keylog_verify(&out->proof, buf_bytes(proof), q, head, s->pinned.root,
			       s->peer_head.root, e);
	bool incomplete = false;

	if (rv)
		return rv == ERR_FORMAT ? KEY_LOG_MALFORMED : KEY_LOG_CONTRADICTED;
	/* A backup can have the log's entry without the list, which its owner then returns. */
	if (s->needs_lists && !match_lists(out, &incomplete))
		return refuse(incomplete && in_restore_grace(m, sessions_now_ms(m)) ?
				      KEY_LOG_MALFORMED :
				      KEY_LOG_CONTRADICTED,
			      e, "the device list from the server does not match the key log");
	/* Under another key, a number has a label that its owner does not monitor. */
	if (q->label.kind == KEYLOG_OPRF_KEY && q->known.versions &&
	    out->proof.state.versions != q->known.versions)
		return refuse(KEY_LOG_CONTRADICTED, e,
			      "the server has changed its key for looking up phone numbers");
	out->lacks_own_list = out->proof.state.versions < s->own_epoch;
	return KEY_LOG_PROVEN;
}

/* A restore may log the key again, at another position. Returns false for another key. */
static bool pin_number_key(struct session_manager *m, const struct keylog_result *r)
{
	uint8_t *pinned = m->log->row.number_key;

	if (!keymap_is_empty(pinned))
		return memcmp(pinned, keylog_last_value(r), SHA256_LEN) == 0;
	memcpy(pinned, keylog_last_value(r), SHA256_LEN);
	store_row(m);
	return true;
}

/* Stores a verified response, unless it says nothing about the state that another has left. */
static enum key_log_verdict commit(struct session_manager *m, const struct key_log_search *s,
				   const struct keylog_head *head,
				   const struct directory_search *response,
				   const struct key_log_answer *a, struct err *e)
{
	const struct keylog_head *pinned = &m->log->head;
	uint64_t account = keylog_label_account(&s->query.label);
	bool is_current = same_tree(pinned, &s->pinned) || same_tree(pinned, head);

	if (m->log->row.pinned && head->size == pinned->size && !same_tree(head, pinned))
		return refuse(KEY_LOG_CONTRADICTED, e,
			      "the server has signed two different key logs");
	if ((!is_current && !same_tree(head, &s->pinned)) ||
	    load_label(m, s->query.label).checked != s->query.known.checked)
		return refuse(KEY_LOG_SUPERSEDED, e, "the key log keeps changing");
	if (s->query.label.kind == KEYLOG_OPRF_KEY && !pin_number_key(m, &a->proof))
		return refuse(KEY_LOG_CONTRADICTED, e,
			      "the server has changed its key for looking up phone numbers");
	if (is_current && response->head.len)
		pin_head(m, head, response);
	store_label(m, &s->query.label, make_label_row(&s->query.label, &a->proof.state));
	if (account && account != m->cfg.account)
		used_lists_on_proof(m, account, &a->proof);
	return KEY_LOG_PROVEN;
}

static enum key_log_verdict verify_response(struct session_manager *m,
					    const struct key_log_search *s,
					    const struct directory_search *response,
					    struct key_log_answer *out, struct err *e)
{
	struct keylog_head head;
	enum key_log_verdict trust = read_head(m, s, response, &head, e), verdict;

	if (trust != KEY_LOG_PROVEN && trust != KEY_LOG_OUTDATED)
		return trust;
	if (m->log->row.pinned && head.epoch > s->pinned.epoch) {
		if (trust != KEY_LOG_PROVEN)
			return KEY_LOG_NOT_COSIGNED;
		follow_restore(m, &head, response);
		return refuse(KEY_LOG_SUPERSEDED, e, "the server was restored from a backup");
	}
	verdict = check_proof(m, s, &head, &response->proof, out, e);
	if (verdict == KEY_LOG_PROVEN)
		verdict = commit(m, s, &head, response, out, e);
	if (verdict != KEY_LOG_PROVEN)
		return verdict;
	if (s->gossiping_peer)
		finish_gossip(m, s, out->proof.peer_is_consistent);
	if (response->head.len)
		m->log->reuse_until_us = trust == KEY_LOG_PROVEN ?
						 clock_us(m->cfg.clock) + REUSE_US :
						 0;
	return trust;
}

enum key_log_verdict key_log_verify(struct session_manager *m, const struct key_log_search *s,
				    struct bytes response, struct key_log_answer *out,
				    struct err *e)
{
	struct directory_search parsed = { 0 };
	enum key_log_verdict verdict;

	memset(out, 0, sizeof *out);
	if (s->generation != m->log->generation)
		return refuse(KEY_LOG_SUPERSEDED, e, "the pinned key log has changed");
	if (m->log->row.lost)
		return refuse(KEY_LOG_CONTRADICTED, e,
			      "this device's pinned key log was corrupt, and must be reset");
	if (directory_parse_search(response, &parsed, &out->storage))
		verdict = refuse(KEY_LOG_MALFORMED, e, "the key log's response is malformed");
	else
		verdict = verify_response(m, s, &parsed, out, e);
	directory_search_release(&parsed);
	return verdict;
}

void key_log_alarm(struct session_manager *m, const char *reason)
{
	sessions_emit(m, SESSIONS_EV_ALARM, m->cfg.account, reason);
}

void key_log_distrust(struct session_manager *m, uint64_t account, const char *reason)
{
	struct sessions_peer *peer = peers_find_or_add(m, account);

	peers_mark_unproven(m, peer, reason);
	/* Users see no alarms about strangers, but this one is about the server. */
	if (peer->flags & PEER_FLAG_STRANGER)
		key_log_alarm(m, reason);
}
