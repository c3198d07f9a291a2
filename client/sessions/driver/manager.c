/* Creates, loads and frees the session manager. client/sessions/manager.h is its interface. */
#include "base/alloc.h"
#include "base/proto/message_class.h"
#include "client/sessions/account_state.h"
#include "client/sessions/deferred.h"
#include "client/sessions/driver/cipher.h"
#include "client/sessions/driver/device_lists.h"
#include "client/sessions/driver/row_repair.h"
#include "client/sessions/driver/transparency.h"
#include "client/sessions/group_table.h"
#include "client/sessions/groups/history.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/inbound.h"
#include "client/sessions/key_log.h"
#include "client/sessions/outgoing.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/peers.h"
#include "client/sessions/state_key.h"

#include <stdlib.h>

/* ---- startup and shutdown ---------------------------------------------------------------- */

struct load_state {
	struct session_manager *sessions;
	int rv;
	struct err *e;
};

static void load_row(void *arg, const struct client_row *r)
{
	struct load_state *l = arg;

	if (r->table == KEYSTORE_GROUP_EPOCHS)
		groups_load_behind(l->sessions, r);
	if (r->table == KEYSTORE_GOSSIP)
		transparency_load_gossip(l->sessions, r->id);
	if (l->rv == 0 && r->table == KEYSTORE_GROUP) {
		l->rv = groups_load(l->sessions, r->id);
		if (l->rv)
			err_set(l->e, l->rv, "cannot load group %016llx from the key store: %s",
				(unsigned long long)r->id, err_text(l->rv));
	}
	if (l->rv == 0 && r->table == KEYSTORE_KEY_LOG) {
		l->rv = key_log_load(l->sessions);
		if (l->rv)
			err_set(l->e, l->rv, "cannot load the key log from the key store: %s",
				err_text(l->rv));
	}
	if (l->rv == 0 && r->table == KEYSTORE_PEER) {
		l->rv = peers_load_entry(l->sessions, r->id);
		if (l->rv)
			err_set(l->e, l->rv, "cannot load account %016llx from the key store: %s",
				(unsigned long long)r->id, err_text(l->rv));
	}
}

static struct session_manager *new_manager(const struct sessions_config *cfg)
{
	struct session_manager *m = xcalloc(1, sizeof *m);

	m->own = xcalloc(1, sizeof *m->own);
	m->in_flight = xcalloc(1, sizeof *m->in_flight);
	m->inbound = xcalloc(1, sizeof *m->inbound);
	m->deferred = xcalloc(1, sizeof *m->deferred);
	key_log_open(m);
	account_state_open(m);
	prim_init();
	m->cipher.ops = &sessions_cipher_ops;
	m->cfg = *cfg;
	key_rows_init(&m->rows);
	map_init(&m->peers);
	map_init(&m->groups);
	keyring_init(&m->own->keyring);
	return m;
}

int sessions_open(struct session_manager **out, const struct sessions_config *cfg, struct err *e)
{
	struct session_manager *m = new_manager(cfg);
	struct load_state l = { m, 0, e };

	l.rv = sessions_load_rows(m, e);
	if (!l.rv)
		l.rv = sessions_load_own_keys(m, e);
	if (!l.rv)
		key_rows_each(&m->rows, load_row, &l);
	if (!l.rv)
		account_state_load(m);
	m->own->publish_due = true;
	m->own->unlisted = !peers_find_or_add(m, cfg->account)->has_list;
	if (m->own->unlisted || sessions_own_lookup_is_due(m))
		sessions_lookup(m, cfg->account);
	if (!l.rv && cfg->store->ops->sync(cfg->store, e))
		l.rv = e ? e->code : ERR_IO;
	if (l.rv) {
		sessions_free(m);
		return l.rv;
	}
	deferred_resume(m);
	*out = m;
	return 0;
}

/* Stores the state key and pins the device list and the key log that the primary device granted. */
static int join_account(struct session_manager *m, const struct linking_grant *g, struct err *e)
{
	struct sessions_peer *own_account = peers_find_or_add(m, m->cfg.account);
	struct buf list = BUF_INIT;
	int rv;

	if (!key_log_import(m, bytes_of(g->key_log, g->key_log_len)))
		return err_set(e, ERR_FORMAT,
			       "cannot link device: the granted key log is malformed");
	state_key_store_wrapping_key(m, g->wrapping_key);
	devlist_encode(&list, &g->list);
	rv = device_lists_accept(m, own_account, list.data, list.len);
	buf_release(&list);
	return rv ? err_set(e, ERR_SIGNATURE,
			    "cannot link device: the granted device list "
			    "is invalid or lacks this device") :
		    0;
}

static int recover_account(struct session_manager *m, const struct backup_choice *backup,
			   struct err *e)
{
	if (!key_log_import(m, bytes_of(backup->root.key_log, backup->root.key_log_len)))
		return err_set(e, ERR_FORMAT,
			       "cannot restore the backup: its key log is malformed");
	return sessions_recover_account(m, backup->root.aik_seed, &backup->list, e);
}

bool sessions_export_identity(const struct session_manager *m, struct backup_root *root)
{
	struct devlist published;

	if (!m->own->primary || !m->own->published_epoch || !sessions_published_list(m, &published))
		return false;
	memcpy(root->aik_seed, m->own->aik.secret, sizeof root->aik_seed);
	root->list_epoch = published.epoch;
	root->key_log_len = key_log_export(m, root->key_log);
	return true;
}

int sessions_import_identity(const struct sessions_config *cfg, const struct device_identity *id,
			     const struct linking_grant *g, const struct backup_choice *backup,
			     struct err *e)
{
	struct session_manager *m = new_manager(cfg);
	bool recovers = backup && backup->keeps_identity;
	int rv = g || recovers ? sessions_load_rows(m, e) : 0; /* a stopped device has kept some */

	m->own->self = *id;
	sessions_store_identity(m);
	if (!rv && g)
		rv = join_account(m, g, e);
	else if (!rv && recovers)
		rv = recover_account(m, backup, e);
	else if (!rv)
		sessions_create_account(m);
	if (!rv)
		rv = cfg->store->ops->sync(cfg->store, e);
	sessions_free(m);
	return rv;
}

void sessions_free(struct session_manager *m)
{
	struct sessions_peer *peer;
	struct sessions_group *g;

	if (!m)
		return;
	while ((peer = map_any(&m->peers))) {
		map_del(&m->peers, peer->account);
		peers_free(peer);
	}
	map_release(&m->peers);
	while ((g = map_any(&m->groups))) {
		map_del(&m->groups, g->group);
		groups_free(g);
	}
	map_release(&m->groups);
	deferred_free(m->deferred);
	key_log_free(m);
	account_state_free(m);
	key_rows_release(&m->rows);
	keyring_release(&m->own->keyring);
	identity_release(&m->own->self);
	sign_key_wipe(&m->own->aik);
	for (unsigned i = 0; i < SESSIONS_REQUESTS_MAX; i++)
		buf_release(&m->in_flight->requests[i].body);
	buf_release(&m->ciphertext);
	buf_release(&m->keys);
	buf_release(&m->own_keys);
	free(m->own);
	free(m->in_flight);
	free(m->inbound);
	free(m->deferred);
	free(m->signers);
	free(m);
}

struct delivery_cipher *sessions_cipher(struct session_manager *m)
{
	return &m->cipher;
}

void sessions_attach(struct session_manager *m, struct delivery_engine *c)
{
	m->engine = c;
	account_state_on_attached(m);
}

const struct sessions_counts *sessions_counts(const struct session_manager *m)
{
	return &m->counts;
}

/* ---- sending -------------------------------------------------------------- */

static uint32_t conversation_timer(struct session_manager *m, uint64_t conversation)
{
	const struct groupstate *group;

	if (!is_group_id(conversation))
		return account_state_timer(account_state_get(m), conversation);
	group = sessions_group_state(m, conversation);
	return group ? group->timer : 0;
}

int sessions_send(struct session_manager *m, uint64_t to, struct content *c, uint32_t ttl,
		  uint64_t *seq, struct err *e)
{
	if (content_class(c->kind) == CLASS_MESSAGE && !c->timer_s)
		c->timer_s = conversation_timer(m, to);
	return outgoing_send(m, to, c, ttl, seq, e);
}
