/* Stores and distributes this device's sender key, and encrypts group messages with it.
 *
 * This device sends its sender key to all members through pairwise sessions before it uses the
 * key. It rotates the key whenever a member leaves or a recipient's device list changes. */
#include "base/minmax.h"
#include "base/proto/message_class.h"
#include "client/sessions/group_table.h"
#include "client/sessions/groups/rights.h"
#include "client/sessions/groups/sender_keys.h"
#include "client/sessions/groups/upkeep.h"
#include "client/sessions/inbound.h"
#include "client/sessions/outgoing.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/peers.h"
#include "client/sessions/restore.h"

#include <limits.h>
#include <string.h>

#define FRESH_PROOF_MS 60000

/* ---- storage ----------------------------------------------------------------------------- */

/* A corrupt key is treated as missing, which causes a new one to be generated. */
void groups_load_sender_key(struct session_manager *m, struct sessions_group *g)
{
	struct buf b = BUF_INIT;

	if (sessions_row_get(m, KEYSTORE_SENDER_KEY, g->group, 0, &b) == 0)
		key_dist_decode(&g->sender_key, b.data, b.len);
	prim_wipe_buf(&b);
}

static void rotate_key(struct session_manager *m, struct sessions_group *g)
{
	key_dist_release(&g->sender_key);
	key_dist_generate(&g->sender_key, sessions_now_ms(m), m->cfg.rand);
	groups_store_sender_key(m, g);
}

/* ---- distribution ------------------------------------------------------------------------ */

/* Keys go only to the identity that the group has admitted. If the member has no list yet,
 * groups_excluded_devices() decides when the key is encrypted. */
static bool keys_withheld(const struct session_manager *m, const struct sessions_group *g,
			  const struct sessions_peer *peer)
{
	if (!peer->has_list)
		return !groupstate_identity(&g->state, peer->account).list_epoch;
	return !sessions_group_has_member(m, g->group, peer->account) ||
	       groups_list_is_withheld(m, g, peer) || peers_awaits_review(peer);
}

/* Returns the group whose key, title or message one-to-one content carries, or another ID. */
static uint64_t group_of_secret(const struct session_manager *m, const struct content *c)
{
	struct sender_key_distribution key = { 0 };
	struct content resent;
	uint64_t group;

	if (c->kind == CONTENT_RESEND && !c->data.len)
		return c->group;
	if (c->kind == CONTENT_RESEND)
		return !content_read(&resent, &m->cfg.format, c->data) ? 0 : resent.conversation;
	if (c->kind == CONTENT_SENDER_KEY)
		sender_key_decode_distribution(&key, c->data.data, c->data.len, NULL);
	group = c->kind == CONTENT_GROUP_ANSWER ? c->group : key.group;
	prim_wipe(&key, sizeof key);
	return group;
}

/* Returns the devices that an encoded identity does not cover. */
static unsigned devices_unknown_to(const struct sessions_peer *peer, struct bytes encoded)
{
	struct cursor c = cursor_of(encoded.data, encoded.len);
	struct group_identity identity;
	unsigned unknown = 0;

	group_identity_get(&c, &identity);
	if (!group_identity_owns(&identity, &peer->list))
		return UINT_MAX;
	for (unsigned i = 0; i < peer->list.n; i++)
		unknown |= (unsigned)(peer->listed_since[i] > identity.list_epoch) << i;
	return unknown;
}

unsigned groups_excluded_devices(const struct session_manager *m, const struct sessions_peer *peer,
				 struct bytes content)
{
	const struct sessions_group *g;
	struct content c;

	if (content_decode(&c, content.data, content.len, NULL) ||
	    !(g = groups_find(m, group_of_secret(m, &c))))
		return 0;
	/* The timeline decides which accounts may get a resent message. */
	if (groups_list_is_withheld(m, g, peer) ||
	    (c.kind != CONTENT_RESEND && !sessions_group_had_member(m, g->group, peer->account)))
		return UINT_MAX;
	return c.recipient.len ? devices_unknown_to(peer, c.recipient) : 0;
}

/* Returns true if the group names a newer device list than the pinned one, once for each. */
static bool lacks_list(const struct sessions_peer *peer, const struct group_identity *identity)
{
	return peer->has_list &&
	       identity->list_epoch > max_u64(peer->list.epoch, peer->sought_epoch);
}

static void seek_list(struct sessions_peer *peer, const struct group_identity *identity)
{
	if (!lacks_list(peer, identity))
		return;
	peer->sought_epoch = identity->list_epoch;
	peer->want_list = true;
}

void groups_seek_list(const struct session_manager *m, struct sessions_peer *peer)
{
	MAP_FOREACH(slot, &m->groups) {
		const struct sessions_group *g = slot->val;
		const struct group_identity identity = groupstate_identity(&g->state,
									   peer->account);

		seek_list(peer, &identity);
	}
}

/* A group waits for the device lists of its members, unless a lookup fails. That member's key then
 * waits in the member's own queue in the outbox. */
static bool awaits_lookup(const struct sessions_peer *peer)
{
	return peer->want_list && !peer->tries;
}

/* Returns the epoch of a member's device list, or 0 while a lookup keeps failing. Both the failure
 * and its end thus rotate the key, so that no device that was removed meanwhile can read on. */
static uint32_t current_list_epoch(const struct sessions_peer *peer)
{
	return peer->has_list && !(peer->want_list && peer->tries) ? peer->list.epoch : 0;
}

static bool needs_key(const struct session_manager *m, const struct sessions_group *g,
		      const struct sessions_peer *peer)
{
	return (peer->has_list || peer->want_list) &&
	       !key_dist_find(&g->sender_key, peer->account) && !keys_withheld(m, g, peer);
}

/* Returns true if a recipient's device list has changed, or the key is retired or expired. */
static bool needs_rotation(const struct session_manager *m, const struct sessions_group *g)
{
	size_t i;

	for (i = 0; i < g->sender_key.n; i++) {
		const struct key_dist_recipient *recipient = &g->sender_key.recipients[i];
		const struct sessions_peer *peer = peers_find(m, recipient->account);

		if (peer && peer->has_list &&
		    (current_list_epoch(peer) != recipient->list_epoch ||
		     (peer->sought_epoch > peer->list.epoch && keys_withheld(m, g, peer))))
			return true;
	}
	return key_dist_needs_rotation(&g->sender_key, sessions_now_ms(m));
}

/* Returns true if the key was sent to every approved member that has a device list. */
static bool is_fully_distributed(const struct session_manager *m, const struct sessions_group *g)
{
	uint32_t i;

	for (i = 0; i < g->state.n; i++) {
		const struct sessions_peer *peer = peers_find(m, g->state.members[i]);

		if (!g->state.identities[i].list_epoch)
			continue;
		if (!peer || awaits_lookup(peer) || lacks_list(peer, &g->state.identities[i]) ||
		    needs_key(m, g, peer) ||
		    (!peer->has_list && !peer->not_found && !peer->want_list))
			return false;
	}
	return true;
}

static bool ensure_device_lists(struct session_manager *m, const struct sessions_group *g)
{
	bool complete = true;
	uint32_t i;

	for (i = 0; i < g->state.n; i++) {
		struct sessions_peer *peer = peers_touch(m, g->state.members[i], ORIGIN_MEMBER);

		if (g->state.waiting[i]) /* a stranger must not delay the group */
			continue;
		seek_list(peer, &g->state.identities[i]);
		if (!peer->has_list && !peer->not_found && !peer->want_list)
			sessions_lookup(m, peer->account);
		complete = complete && !awaits_lookup(peer);
	}
	return complete;
}

/* Queues a sender key distribution message for the account's devices, excluding this one. */
static bool send_key_to(struct session_manager *m, struct sessions_group *g,
			const struct sessions_peer *peer)
{
	struct key_dist *dist = &g->sender_key;
	struct content c = { .kind = CONTENT_SENDER_KEY };
	struct group_identity identity = groupstate_identity(&g->state, peer->account);
	struct buf message = BUF_INIT, recipient = BUF_INIT;
	uint64_t seq;
	int rv = 0;

	if (!key_dist_add_recipient(dist, peer->account, current_list_epoch(peer), g->group,
				    &message)) {
		sender_key_retire(&dist->key);
		return false;
	}
	/* Without a list, the key is for the devices of the first one that will be pinned. */
	identity.list_epoch = peer->has_list ? peer->list.epoch : 1;
	group_identity_put(&recipient, &identity);
	c.recipient = buf_bytes(&recipient);
	c.data = buf_bytes(&message);
	if (peer->account != m->cfg.account || peers_has_other_devices(m, peer))
		rv = outgoing_send(m, peer->account, &c, 0, &seq, NULL);
	prim_wipe_buf(&message);
	buf_release(&recipient);
	/* A member with too long a backlog must not delay the group, and can request the key. */
	if (rv && rv != ERR_FULL)
		key_dist_remove_recipient(dist, peer->account);
	return !rv || rv == ERR_FULL;
}

bool groups_distribute_key(struct session_manager *m, struct sessions_group *g)
{
	uint32_t i;

	if (!g->want_distribution || g->want_changes || !ensure_device_lists(m, g))
		return false;
	if (needs_rotation(m, g))
		rotate_key(m, g);
	for (i = 0; i < g->state.n; i++) {
		const struct sessions_peer *peer = peers_find(m, g->state.members[i]);

		if (needs_key(m, g, peer) && !send_key_to(m, g, peer))
			return false; /* the store has failed, or the key needs rotation */
	}
	g->want_distribution = false;
	groups_store_sender_key(m, g);
	delivery_keys_ready(m->engine, g->group);
	return true;
}

/* The key must go to the members' current devices, even if the server keeps a change out of the
 * group. A list that has just been proven, as for the member's admission, is not fetched again. */
static void start_distribution(struct session_manager *m, struct sessions_group *g)
{
	for (uint32_t i = 0; i < g->state.n; i++) {
		struct sessions_peer *member = peers_touch(m, g->state.members[i], ORIGIN_MEMBER);

		if (!g->want_distribution && member->account != m->cfg.account &&
		    needs_key(m, g, member) &&
		    (!member->has_list || peers_proof_age_ms(m, member) > FRESH_PROOF_MS))
			member->want_list = true;
		inbound_expedite_lookup(member);
	}
	g->want_distribution = true;
}

/* A key that is due for rotation is not resent. The next message replaces it. */
void groups_resend_key(struct session_manager *m, struct sessions_group *g,
		       const struct sessions_peer *peer)
{
	if (peer->has_list && !keys_withheld(m, g, peer) && !needs_rotation(m, g) &&
	    key_dist_find(&g->sender_key, peer->account))
		send_key_to(m, g, peer);
}

/* ---- encryption -------------------------------------------------------------------------- */

static enum delivery_encrypt_result check_may_send(struct session_manager *m,
						   struct sessions_group *g, uint8_t cls,
						   const char **problem)
{
	*problem = NULL;
	rights_poll(m, g);
	/* Until the server accepts a removal, the removed device can still add members. */
	if (g->want_changes || g->pending || m->own->reregistering || m->own->replay_epoch ||
	    restore_is_unconfirmed(m) || sessions_has_unpublished_removal(m) ||
	    upkeep_must_revoke_invite(m, g)) {
		*problem = g->tries > 1 || g->upkeep.revocations > 1 || m->own->tries > 1 ?
				   "unavailable" :
				   NULL;
		if (g->replay.wanted && g->tries > 1)
			*problem = "restoring";
		return DELIVERY_ENCRYPT_DEFERRED;
	}
	if (g->invalid_history)
		*problem = "group-history";
	else if (g->not_found ||
		 (g->state.epoch && groupstate_role(&g->state, m->cfg.account) == GROUP_ROLE_NONE))
		*problem = "not-member";
	else if (groupstate_is_waiting(&g->state, m->cfg.account))
		*problem = "waiting";
	else if (g->state.epoch && !sessions_group_has_member(m, g->group, m->cfg.account))
		*problem = "unapproved";
	else if (g->state.epoch && !groupstate_may_send(&g->state, m->cfg.account, cls))
		*problem = "role";
	if (*problem)
		return DELIVERY_ENCRYPT_REJECTED;
	if (g->state.epoch)
		return DELIVERY_ENCRYPT_OK;
	groups_request_changes(g);
	return DELIVERY_ENCRYPT_DEFERRED;
}

enum delivery_encrypt_result groups_encrypt(struct session_manager *m, const struct client_entry *e,
					    struct client_out_envelope *out, const char **problem)
{
	struct sessions_group *g = groups_find_or_add(m, e->to);
	struct sender_key_context from = { .group = e->to,
					   .gepoch = g->state.epoch,
					   .account = m->cfg.account,
					   .device = m->cfg.device };
	enum delivery_encrypt_result result = check_may_send(m, g, e->cls, problem);
	struct buf plain = BUF_INIT;
	int rv;

	if (result != DELIVERY_ENCRYPT_OK)
		return result;
	if (needs_rotation(m, g) || !is_fully_distributed(m, g)) {
		start_distribution(m, g);
		return DELIVERY_ENCRYPT_DEFERRED;
	}
	memcpy(from.state_hash, g->state.hash, sizeof from.state_hash);
	rv = outgoing_load(m, e, &plain);
	buf_clear(&m->ciphertext);
	if (!rv)
		rv = sender_key_encrypt(&g->sender_key.key, &from, plain.data, plain.len,
					sessions_now_ms(m), &m->ciphertext);
	prim_wipe_buf(&plain);
	if (rv) {
		*problem = "damaged";
		return DELIVERY_ENCRYPT_REJECTED;
	}
	groups_store_sender_key(m, g);
	memset(out, 0, sizeof *out);
	out->list_epoch = g->state.epoch;
	out->body = buf_bytes(&m->ciphertext);
	return DELIVERY_ENCRYPT_OK;
}
