/* Distributes sender keys, and encrypts and decrypts group messages.
 *
 * This device sends its sender key to all members through pairwise sessions before it uses the
 * key. It rotates the key whenever a member leaves or a recipient's device list changes. */
#include "base/minmax.h"
#include "base/proto/message_class.h"
#include "client/sessions/deferred.h"
#include "client/sessions/group_table.h"
#include "client/sessions/groups/pointers.h"
#include "client/sessions/groups/rights.h"
#include "client/sessions/groups/sender_keys.h"
#include "client/sessions/inbound.h"
#include "client/sessions/outgoing.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/peers.h"
#include "client/sessions/unreadable.h"

#include <string.h>

#define OLD_KEYS 3		       /* previous keys retained for resending */
#define OLD_KEYS_MS (37 * 86400000ull) /* 7 days in use plus 30 days of retention */

/* ---- storage ----------------------------------------------------------------------------- */

/* Slot 0 holds the current key, and slots 1 to OLD_KEYS the previous ones, newest first. */
static void store_own_key(struct session_manager *m, uint64_t group, uint32_t slot,
			  const struct key_dist *dist)
{
	struct buf b = BUF_INIT;

	key_dist_encode(dist, &b);
	sessions_row_put(m, KEYSTORE_SENDER_KEY, group, slot, b.data, b.len);
	prim_wipe_buf(&b);
}

/* A corrupt key is treated as missing, which causes a new one to be generated. */
static bool load_own_key(const struct session_manager *m, uint64_t group, uint32_t slot,
			 struct key_dist *dist)
{
	struct buf b = BUF_INIT;
	int rv = sessions_row_get(m, KEYSTORE_SENDER_KEY, group, slot, &b);

	if (!rv)
		rv = key_dist_decode(dist, b.data, b.len);
	prim_wipe_buf(&b);
	return rv == 0;
}

void groups_store_sender_key(struct session_manager *m, struct sessions_group *g)
{
	store_own_key(m, g->group, 0, &g->sender_key);
}

void groups_load_sender_key(struct session_manager *m, struct sessions_group *g)
{
	load_own_key(m, g->group, 0, &g->sender_key);
}

/* Generates a new key, and retains the previous ones for members that missed them. */
static void rotate_key(struct session_manager *m, struct sessions_group *g)
{
	struct key_dist old = { 0 };
	uint32_t slot;

	for (slot = OLD_KEYS; g->sender_key.key.iteration && slot; slot--) {
		if (load_own_key(m, g->group, slot - 1, &old))
			store_own_key(m, g->group, slot, &old);
		key_dist_release(&old);
	}
	key_dist_release(&g->sender_key);
	key_dist_generate(&g->sender_key, sessions_now_ms(m), m->cfg.rand);
	groups_store_sender_key(m, g);
}

/* Derives the row ID from the group and account. The device ID is the row's `sub`. */
static uint64_t remote_row_id(uint64_t group, uint64_t account)
{
	uint8_t input[16], hash[SHA256_LEN];

	put_be64(input, group);
	put_be64(input + 8, account);
	sha256(input, sizeof input, hash);
	return get_be64(hash);
}

/* The keys of one remote device. Their row starts with the fingerprint of the identity that sent
 * them, and counts as empty for any other. */
struct remote_keys {
	uint64_t group, account;
	uint32_t device;
	const uint8_t *fingerprint;
	struct sender_key_record record;
};

static void load_remote_keys(const struct session_manager *m, struct remote_keys *k)
{
	const size_t n = DEVLIST_FINGERPRINT_LEN;
	struct buf b = BUF_INIT;

	sender_key_record_init(&k->record);
	sessions_row_get(m, KEYSTORE_SENDER_KEYS, remote_row_id(k->group, k->account), k->device,
			 &b);
	if (b.len > n && memcmp(b.data, k->fingerprint, n) == 0)
		sender_key_record_decode(&k->record, b.data + n, b.len - n, NULL);
	prim_wipe_buf(&b);
}

static void store_remote_keys(struct session_manager *m, const struct remote_keys *k)
{
	struct buf b = BUF_INIT;

	buf_put(&b, k->fingerprint, DEVLIST_FINGERPRINT_LEN);
	sender_key_record_encode(&k->record, &b);
	sessions_row_put(m, KEYSTORE_SENDER_KEYS, remote_row_id(k->group, k->account), k->device,
			 b.data, b.len);
	prim_wipe_buf(&b);
}

/* A group's sender index lists the devices whose keys are stored, as (account u64, device u32,
 * former u8). Former members and removed devices are in the order of their departure. The latest
 * stay, because their messages may still be in the inbox. */
enum { SENDER_FORMER = 12, SENDER_SIZE = 13 };
enum { FORMER_SENDERS_MAX = 256, PENDING_FORMER_SENDERS_MAX = 16 };

static void delete_sender(struct session_manager *m, const struct sessions_group *g,
			  const uint8_t *sender)
{
	sessions_row_put(m, KEYSTORE_SENDER_KEYS, remote_row_id(g->group, get_u64(sender)),
			 get_u32(sender + 8), NULL, 0);
}

static bool is_former_sender(const struct session_manager *m, const struct sessions_group *g,
			     const uint8_t *sender)
{
	const struct sessions_peer *peer = peers_find(m, get_u64(sender));

	return !groupstate_role(&g->state, get_u64(sender)) || !peer ||
	       !peers_device_bit(peer, get_u32(sender + 8));
}

static void record_departures(const struct session_manager *m, const struct sessions_group *g,
			      struct buf *index)
{
	struct buf kept = BUF_INIT, departed = BUF_INIT;

	for (size_t at = 0; at + SENDER_SIZE <= index->len; at += SENDER_SIZE) {
		uint8_t *sender = index->data + at;
		bool was_former = sender[SENDER_FORMER];

		sender[SENDER_FORMER] = is_former_sender(m, g, sender);
		buf_put(sender[SENDER_FORMER] && !was_former ? &departed : &kept, sender,
			SENDER_SIZE);
	}
	buf_put(&kept, departed.data, departed.len);
	buf_release(&departed);
	buf_release(index);
	*index = kept;
}

static void trim_senders(struct session_manager *m, const struct sessions_group *g,
			 struct buf *index)
{
	unsigned former = 0, limit = groups_origin(m, g) == ORIGIN_MEMBER ?
					     FORMER_SENDERS_MAX :
					     PENDING_FORMER_SENDERS_MAX;

	for (size_t end = index->len; end >= SENDER_SIZE; end -= SENDER_SIZE) {
		uint8_t *sender = index->data + end - SENDER_SIZE;

		if (!sender[SENDER_FORMER] || ++former <= limit)
			continue;
		delete_sender(m, g, sender);
		memmove(sender, sender + SENDER_SIZE, index->len - end);
		index->len -= SENDER_SIZE;
	}
}

/* Stores a record to which a key was added, and which may therefore be new. */
static void store_new_key(struct session_manager *m, const struct sessions_group *g,
			  const struct remote_keys *k)
{
	struct buf index = BUF_INIT;
	bool listed = false;

	store_remote_keys(m, k);
	sessions_row_get(m, KEYSTORE_SENDER_KEYS, g->group, 0, &index);
	for (size_t at = 0; at + SENDER_SIZE <= index.len; at += SENDER_SIZE)
		listed |= get_u64(index.data + at) == k->account &&
			  get_u32(index.data + at + 8) == k->device;
	if (!listed) {
		buf_u64(&index, k->account);
		buf_u32(&index, k->device);
		buf_u8(&index, 0);
		record_departures(m, g, &index);
		trim_senders(m, g, &index);
		sessions_row_put(m, KEYSTORE_SENDER_KEYS, g->group, 0, index.data, index.len);
	}
	buf_release(&index);
}

void groups_delete_remote_keys(struct session_manager *m, const struct sessions_group *g)
{
	struct buf index = BUF_INIT;

	sessions_row_get(m, KEYSTORE_SENDER_KEYS, g->group, 0, &index);
	for (size_t at = 0; at + SENDER_SIZE <= index.len; at += SENDER_SIZE)
		delete_sender(m, g, index.data + at);
	sessions_row_put(m, KEYSTORE_SENDER_KEYS, g->group, 0, NULL, 0);
	buf_release(&index);
}

/* ---- distribution ------------------------------------------------------------------------ */

/* Keys go only to the identity that the group has admitted. If the member has no list yet,
 * groups_withholds() decides when the key is encrypted. */
static bool keys_withheld(const struct session_manager *m, const struct sessions_group *g,
			  const struct sessions_peer *peer)
{
	return peer->has_list ? !sessions_group_has_member(m, g->group, peer->account) :
				!groupstate_identity(&g->state, peer->account).list_epoch;
}

bool groups_withholds(const struct session_manager *m, uint64_t account, struct bytes content)
{
	struct sender_key_distribution key = { 0 };
	struct content c;
	uint64_t group;

	if (content_decode(&c, content.data, content.len, NULL))
		return false;
	if (c.kind == CONTENT_SENDER_KEY)
		sender_key_decode_distribution(&key, c.data.data, c.data.len, NULL);
	group = key.group;
	prim_wipe(&key, sizeof key);
	return groups_find(m, group) && !sessions_group_had_member(m, group, account);
}

/* Returns true if the group names a newer device list than the pinned one, once for each. */
static bool lacks_list(const struct sessions_peer *peer, const struct group_identity *identity)
{
	return peer->has_list &&
	       identity->list_epoch > max_u64(peer->list.epoch, peer->sought_epoch);
}

void groups_revoke_keys(struct session_manager *m, struct sessions_group *g, uint64_t account)
{
	struct key_dist old = { 0 };
	uint32_t slot;

	for (slot = 1; slot <= OLD_KEYS; slot++) {
		if (load_own_key(m, g->group, slot, &old) && key_dist_find(&old, account)) {
			key_dist_remove_recipient(&old, account);
			store_own_key(m, g->group, slot, &old);
		}
		key_dist_release(&old);
	}
	if (key_dist_find(&g->sender_key, account)) {
		key_dist_remove_recipient(&g->sender_key, account);
		sender_key_retire(&g->sender_key.key);
		groups_store_sender_key(m, g);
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

		if (lacks_list(peer, &g->state.identities[i])) {
			peer->sought_epoch = g->state.identities[i].list_epoch;
			peer->want_list = true;
		} else if (!peer->has_list && !peer->not_found && !peer->want_list) {
			sessions_lookup(m, peer->account);
		}
		complete = complete && !awaits_lookup(peer);
	}
	return complete;
}

/* Queues a sender key distribution message for the account's devices, excluding this one. */
static bool send_key_to(struct session_manager *m, uint64_t group, struct key_dist *dist,
			const struct sessions_peer *peer)
{
	struct content c = { .kind = CONTENT_SENDER_KEY };
	struct buf message = BUF_INIT;
	uint64_t seq;
	int rv = 0;

	if (!key_dist_add_recipient(dist, peer->account, current_list_epoch(peer), group,
				    &message)) {
		sender_key_retire(&dist->key);
		return false;
	}
	c.data = buf_bytes(&message);
	if (peer->account != m->cfg.account || peers_has_other_devices(m, peer))
		rv = outgoing_send(m, peer->account, &c, 0, &seq, NULL);
	prim_wipe_buf(&message);
	/* A member with too long a backlog must not delay the group, and can request the key. */
	if (rv && rv != ERR_FULL)
		key_dist_remove_recipient(dist, peer->account);
	return !rv || rv == ERR_FULL;
}

/* Sends the key to the members that lack it. Returns true when distribution is complete. */
static bool distribute_key(struct session_manager *m, struct sessions_group *g)
{
	uint32_t i;

	if (g->want_changes || !ensure_device_lists(m, g))
		return false;
	if (needs_rotation(m, g))
		rotate_key(m, g);
	for (i = 0; i < g->state.n; i++) {
		const struct sessions_peer *peer = peers_find(m, g->state.members[i]);

		if (needs_key(m, g, peer) && !send_key_to(m, g->group, &g->sender_key, peer))
			return false; /* the store has failed, or the key needs rotation */
	}
	g->want_distribution = false;
	groups_store_sender_key(m, g);
	delivery_keys_ready(m->engine, g->group);
	return true;
}

/* The key must go to the members' current devices. The group reports changes of a device list only
 * from the member's admission on, so a list that was pinned earlier may be outdated. */
static void start_distribution(struct session_manager *m, struct sessions_group *g)
{
	for (uint32_t i = 0; i < g->state.n; i++) {
		struct sessions_peer *member = peers_touch(m, g->state.members[i], ORIGIN_MEMBER);

		if (!g->want_distribution && member->account != m->cfg.account &&
		    needs_key(m, g, member))
			member->want_list = true;
		inbound_expedite_lookup(member);
	}
	g->want_distribution = true;
}

/* Keys are resent oldest first, each from the iteration that the account first received. */
void groups_resend_keys(struct session_manager *m, struct sessions_group *g,
			const struct sessions_peer *peer)
{
	struct key_dist old = { 0 };
	uint32_t slot;

	if (!peer->has_list || keys_withheld(m, g, peer))
		return;
	for (slot = OLD_KEYS; slot; slot--) {
		if (load_own_key(m, g->group, slot, &old) && key_dist_find(&old, peer->account) &&
		    sessions_now_ms(m) < old.key.created_ms + OLD_KEYS_MS)
			send_key_to(m, g->group, &old, peer);
		key_dist_release(&old);
	}
	/* Do not resend a key that is due for rotation. The next message replaces it. */
	if (!needs_rotation(m, g) && key_dist_find(&g->sender_key, peer->account))
		send_key_to(m, g->group, &g->sender_key, peer);
}

/* ---- encryption -------------------------------------------------------------------------- */

static enum delivery_encrypt_result check_may_send(struct session_manager *m,
						   struct sessions_group *g, uint8_t cls,
						   const char **problem)
{
	*problem = NULL;
	rights_poll(m, g);
	if (g->want_changes || g->pending || m->own->reregistering) {
		*problem = g->tries > 1 ? "unavailable" : NULL;
		return DELIVERY_ENCRYPT_DEFERRED;
	}
	if (g->invalid_history)
		*problem = "group-history";
	else if (g->not_found ||
		 (g->state.epoch && groupstate_role(&g->state, m->cfg.account) == GROUP_ROLE_NONE))
		*problem = "not-member";
	else if (g->state.epoch && !sessions_group_has_member(m, g->group, m->cfg.account))
		*problem = "unapproved";
	else if (cls == CLASS_MESSAGE && g->state.epoch &&
		 !groupstate_may_send(&g->state, m->cfg.account))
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
	rv = sessions_decrypt_stored(m->cfg.vault, e->mid, e->body.data, e->body.len, &plain);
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

/* ---- received keys ----------------------------------------------------------------------- */

/* A key can overtake the change that adds its sender or this account, so it must be kept. But any
 * account can name any group, so such keys share one row per sender, which holds the newest. An
 * entry is the fingerprint, the device (u32) and the length-prefixed distribution message. */
#define EARLY_KEYS_BYTES_MAX (16 << 10)

static void keep_early_key(struct session_manager *m, const struct remote_keys *k,
			   struct bytes data)
{
	struct buf b = BUF_INIT;
	struct cursor c;
	size_t n;

	buf_reserve(&b, EARLY_KEYS_BYTES_MAX + data.len + 256);
	sessions_row_get(m, KEYSTORE_EARLY_KEYS, k->account, 0, &b);
	buf_put(&b, k->fingerprint, DEVLIST_FINGERPRINT_LEN);
	buf_u32(&b, k->device);
	buf_lv(&b, data.data, data.len);
	for (c = cursor_of(b.data, b.len); !c.bad && cursor_left(&c) > EARLY_KEYS_BYTES_MAX;) {
		cursor_bytes(&c, DEVLIST_FINGERPRINT_LEN + 4);
		cursor_lv(&c, CONTENT_MAX, &n);
	}
	sessions_row_put(m, KEYSTORE_EARLY_KEYS, k->account, 0, c.p, cursor_left(&c));
	prim_wipe_buf(&b);
}

/* Moves the early key that a message needs into `k`, and stores both. Returns false if there is no
 * such key. */
static bool adopt_early_key(struct session_manager *m, const struct client_record *r,
			    struct remote_keys *k)
{
	uint32_t id = sender_key_message_id(r->body.data, r->body.len);
	struct sender_key_distribution key;
	struct buf b = BUF_INIT;
	bool found = false;
	struct cursor c;
	size_t start = 0, n;

	sessions_row_get(m, KEYSTORE_EARLY_KEYS, r->from, 0, &b);
	for (c = cursor_of(b.data, b.len); !found && !c.bad && cursor_left(&c);) {
		uint32_t device;
		const uint8_t *fingerprint, *data;

		start = b.len - cursor_left(&c);
		fingerprint = cursor_bytes(&c, DEVLIST_FINGERPRINT_LEN);
		device = cursor_u32(&c);
		data = cursor_lv(&c, CONTENT_MAX, &n);
		found = !c.bad && device == r->device &&
			memcmp(fingerprint, k->fingerprint, DEVLIST_FINGERPRINT_LEN) == 0 &&
			sender_key_decode_distribution(&key, data, n, NULL) == 0 &&
			key.group == r->group && key.id == id &&
			sender_key_record_add(&k->record, &key) == 0;
	}
	if (found) {
		memmove(b.data + start, c.p, cursor_left(&c));
		sessions_row_put(m, KEYSTORE_EARLY_KEYS, r->from, 0, b.data,
				 start + cursor_left(&c));
		store_new_key(m, groups_find(m, r->group), k);
	}
	prim_wipe(&key, sizeof key);
	prim_wipe_buf(&b);
	return found;
}

static void wake_messages(struct sessions_group *g, uint64_t account, uint32_t key_id)
{
	for (size_t i = 0; i < g->deferred.n; i++) {
		struct deferred_entry *entry = &g->deferred.entries[i];

		if (entry->from == account && entry->key_id == key_id) {
			entry->key_id = 0;
			g->want_decrypt = true;
		}
	}
}

void groups_on_sender_key(struct session_manager *m, uint64_t account, uint32_t device,
			  const struct bytes *data)
{
	struct sender_key_distribution received;
	struct remote_keys k = { .account = account,
				 .device = device,
				 .fingerprint = peers_find(m, account)->list.fingerprint };
	struct sessions_group *g;

	if (sender_key_decode_distribution(&received, data->data, data->len, NULL) ||
	    !is_group_id(received.group)) {
		m->counts.invalid++;
		return;
	}
	g = groups_find(m, received.group);
	k.group = received.group;
	if (g && sessions_group_has_member(m, g->group, account) &&
	    groups_origin(m, g) == ORIGIN_MEMBER) {
		peers_touch(m, account, ORIGIN_MEMBER);
		load_remote_keys(m, &k);
		if (sender_key_record_add(&k.record, &received) == 0)
			store_new_key(m, g, &k);
		else
			m->counts.invalid++;
		sender_key_record_release(&k.record);
	} else {
		keep_early_key(m, &k, *data);
	}
	if (g)
		wake_messages(g, account, received.id);
	prim_wipe(&received, sizeof received);
}

/* ---- missing keys ------------------------------------------------------------------------ */

/* A missing sender key may still be in transit. It is requested after this delay, and then again
 * with exponential backoff. The sender may no longer have it, so after report_delay_ms() the
 * message is also reported as undecryptable and requested itself. Whichever arrives first supplies
 * it. */
#define KEY_DELAY_US 10000000ull
#define KEY_REQUESTS_MAX 3
#define KEY_CHECK_US (3600 * 1000000ull) /* interval of the checks after the last request */
#define KEY_WAIT_MS (30 * 86400000ull)	 /* the server's retention, after which no key arrives */

/* A clock that has gone back ends the wait too, or it could last for years. */
static bool has_waited(const struct session_manager *m, const struct deferred_entry *entry,
		       uint64_t ms)
{
	uint64_t now_ms = sessions_now_ms(m);

	return entry && (now_ms >= entry->since_ms + ms || now_ms + ms <= entry->since_ms);
}

/* The short delay applies once a request has gone unanswered, or cannot be made. The long one
 * covers pending invitations, and processes that do not run for long enough to ask twice. */
static uint64_t report_delay_ms(const struct session_manager *m, const struct sessions_group *g)
{
	return g->key_requests > 1 || !groupstate_role(&g->state, m->cfg.account) ? 60000 : 3600000;
}

static enum delivery_decrypt_result await_key(struct session_manager *m, struct sessions_group *g,
					      const struct delivery_in_envelope *envelope)
{
	const struct client_record *r = &envelope->record;
	uint64_t now = clock_us(m->cfg.clock);

	if (has_waited(m, m->deferred->retrying, report_delay_ms(m, g)) &&
	    !m->deferred->retrying->reported) {
		m->deferred->retrying->reported = true;
		sessions_on_unreadable(m, r, "its sender key is missing");
	}
	/* The key may be waiting for its sender's device list, which is now a member's. */
	if (peers_find(m, r->from))
		peers_touch(m, r->from, inbound_origin(m, r));
	/* Earlier rounds must not use up or delay those for another missing key. */
	if (!m->deferred->retrying && g->key_requests &&
	    (g->key_requests == KEY_REQUESTS_MAX || g->key_request_from != r->from))
		g->key_request_us = g->key_requests = 0;
	if (!g->key_requests)
		g->key_request_from = r->from;
	/* The delay may have elapsed already, for example before a restart. */
	if (m->deferred->retrying && !g->key_request_us &&
	    (sessions_now_ms(m) > r->time_ms + KEY_DELAY_US / 1000 ||
	     has_waited(m, m->deferred->retrying, KEY_DELAY_US / 1000)))
		g->key_request_us = now;
	else if (!g->key_request_us || (!g->key_requests && !m->deferred->retrying &&
					g->key_request_us > now + KEY_DELAY_US))
		g->key_request_us = now + KEY_DELAY_US;
	return deferred_keep(m, envelope, sender_key_message_id(r->body.data, r->body.len));
}

/* A pending invitation gets no requests, and is checked often only until its messages have been
 * reported. Their own requests wait for the acceptance. */
static void check_missing_keys(struct session_manager *m, struct sessions_group *g)
{
	bool request = g->key_requests < KEY_REQUESTS_MAX &&
		       inbound_group_is_accepted(m, g->group) &&
		       groupstate_role(&g->state, m->cfg.account);
	bool waiting = false, unreported = false;
	uint64_t delay_us;

	g->key_requests += request;
	for (size_t i = 0; i < g->deferred.n; i++) {
		struct deferred_entry *entry = &g->deferred.entries[i];

		if (!entry->key_id)
			continue;
		waiting = true;
		if (request)
			inbound_add_auto_message(m, peers_touch(m, entry->from, ORIGIN_MEMBER),
						 AUTO_REQUEST_KEYS);
		if (has_waited(m, entry, entry->reported ? KEY_WAIT_MS : report_delay_ms(m, g))) {
			entry->key_id = 0;
			g->want_decrypt = true;
		} else {
			unreported |= !entry->reported;
		}
	}
	if (!waiting)
		g->key_requests = 0;
	if (request && g->key_requests < KEY_REQUESTS_MAX)
		delay_us = KEY_DELAY_US << 3 * g->key_requests;
	else
		delay_us = unreported ? KEY_DELAY_US : KEY_CHECK_US;
	g->key_request_us = waiting ? clock_us(m->cfg.clock) + delay_us : 0;
}

/* ---- decryption -------------------------------------------------------------------------- */

/* Sender keys, account state and history are never sent to a group. */
static bool is_pairwise_only(uint8_t cls)
{
	return cls == CLASS_GROUP_KEY || cls == CLASS_STATE;
}

static enum delivery_decrypt_result validate_content(struct session_manager *m,
						     const struct delivery_in_envelope *envelope,
						     struct buf *content)
{
	struct content c;

	if (is_pairwise_only(envelope->record.cls) ||
	    !content_read(&c, &m->cfg.format, bytes_of(content->data, content->len)) ||
	    !content_matches_envelope(&c, envelope->record.group, envelope->record.mid) ||
	    !content_fits_class(&c, envelope->record.cls))
		return sessions_on_invalid_content(m, envelope, content);
	m->counts.decrypted++;
	return DELIVERY_DECRYPT_OK;
}

/* Fetches the group changes that inbox record n depends on. Returns false if they do not exist:
 * the sender chooses the epoch that its message claims. */
static bool await_changes(struct session_manager *m, struct sessions_group *g, uint64_t n)
{
	bool checked = m->deferred->retrying && n <= g->checked_n;

	if ((m->deferred->retrying && (g->not_found || g->invalid_history)) ||
	    (checked && g->rechecks >= GROUP_RECHECKS_MAX))
		return false;
	if (checked)
		groups_schedule_recheck(m, g);
	else
		groups_on_hint(m, g);
	return true;
}

static enum delivery_decrypt_result drop(struct session_manager *m)
{
	m->counts.invalid++;
	return DELIVERY_DECRYPT_SILENT;
}

static enum delivery_decrypt_result report_without_epoch(struct session_manager *m,
							 const struct client_record *r,
							 const char *reason)
{
	return groups_may_show_placeholder(m, r) ? sessions_on_unreadable(m, r, reason) : drop(m);
}

static int decrypt_with_key(struct session_manager *m, const struct client_record *r,
			    const struct sender_key_context *from,
			    const struct group_identity *identity, struct buf *content)
{
	struct remote_keys k = { .group = r->group,
				 .account = r->from,
				 .device = r->device,
				 .fingerprint = identity->fingerprint };
	int rv;

	load_remote_keys(m, &k);
	rv = sender_key_decrypt(&k.record, from, r->body.data, r->body.len, content);
	if (rv == ERR_NO_SESSION && adopt_early_key(m, r, &k))
		rv = sender_key_decrypt(&k.record, from, r->body.data, r->body.len, content);
	if (!rv)
		store_remote_keys(m, &k);
	sender_key_record_release(&k.record);
	return rv;
}

static enum delivery_decrypt_result decrypt_in_epoch(struct session_manager *m,
						     struct sessions_group *g,
						     const struct delivery_in_envelope *envelope,
						     const struct sender_key_context *from,
						     struct buf *content)
{
	const struct client_record *rec = &envelope->record;
	struct group_identity identity;
	int rv;

	if (!rights_may_send(g, rec, from->gepoch, envelope->notified_epoch, &identity))
		return drop(m);
	rv = decrypt_with_key(m, rec, from, &identity, content);
	if (!rv && rights_device_may_send(m, g, rec, from->gepoch, envelope->notified_epoch) &&
	    rights_check_hash(m, g, from->gepoch, from->state_hash))
		return validate_content(m, envelope, content);
	prim_wipe_buf(content);
	/* The key was withheld on purpose, so do not wait for it or request it. */
	if (rv && (from->gepoch < g->rights.readable_from ||
		   groupstate_unapproved(&g->state, m->cfg.account)))
		return rec->cls == CLASS_MESSAGE ? DELIVERY_DECRYPT_FAILED :
						   DELIVERY_DECRYPT_SILENT;
	if (rv == ERR_NO_SESSION && !has_waited(m, m->deferred->retrying, KEY_WAIT_MS))
		return await_key(m, g, envelope);
	if (rv == ERR_NO_SESSION || (rv == ERR_REPEATED && m->deferred->retrying) ||
	    rv == ERR_TOO_LARGE)
		return sessions_on_unreadable(m, rec, err_text(rv));
	return drop(m);
}

enum delivery_decrypt_result groups_decrypt(struct session_manager *m,
					    const struct delivery_in_envelope *received,
					    struct buf *content)
{
	struct delivery_in_envelope envelope = *received;
	const struct client_record *rec = &envelope.record;
	struct sessions_group *g = groups_find_or_add(m, rec->group);
	struct sender_key_context from = { .group = rec->group,
					   .account = rec->from,
					   .device = rec->device };
	enum delivery_decrypt_result result;

	if (!m->deferred->retrying)
		envelope.notified_epoch = g->rights.notified;
	if (rec->flags & CLIENT_RECORD_REQUEST && m->cfg.event)
		m->cfg.event(m->cfg.arg, &(struct sessions_event){ .type = SESSIONS_EV_INVITATION,
								   .account = rec->group,
								   .record = rec });
	if (envelope.offset || group_pointers_must_wait(&g->pointers, &envelope)) {
		result = deferred_keep(m, &envelope, 0);
		if (envelope.offset && result == DELIVERY_DECRYPT_DEFERRED)
			group_pointers_add(&g->pointers, &envelope);
		return result;
	}
	if (!sender_key_message_state(rec->body.data, rec->body.len, &from))
		return report_without_epoch(m, rec, err_text(ERR_FORMAT));
	if (from.gepoch <= g->state.epoch)
		return decrypt_in_epoch(m, g, &envelope, &from, content);
	return await_changes(m, g, rec->n) ?
		       deferred_keep(m, &envelope, 0) :
		       report_without_epoch(m, rec, "its group epoch does not exist");
}

static bool retry_deferred(struct session_manager *m, struct sessions_group *g)
{
	if (!g->want_decrypt || g->want_changes)
		return false;
	g->want_decrypt = false;
	deferred_retry(m, &g->deferred);
	sessions_emit(m, SESSIONS_EV_CAUGHT_UP, g->group, NULL);
	return true;
}

bool groups_poll(struct session_manager *m, struct sessions_group *g)
{
	bool retried = retry_deferred(m, g);

	rights_poll(m, g);
	if (g->key_request_us && clock_us(m->cfg.clock) >= g->key_request_us) {
		check_missing_keys(m, g);
		retried = retry_deferred(m, g) || retried;
	}
	return (g->want_distribution && distribute_key(m, g)) || retried;
}
