/* Distributes sender keys, and encrypts and decrypts group messages.
 *
 * This device sends its sender key to all members through pairwise sessions before it uses the
 * key. It rotates the key whenever a member leaves or a recipient's device list changes. */
#include "client/messenger/groups.h"
#include "base/alloc.h"
#include "base/proto/message_class.h"

#include <string.h>

#define OLD_KEYS 3		       /* previous keys retained for resending */
#define OLD_KEYS_MS (37 * 86400000ull) /* 7 days in use plus 30 days of retention */

/* ---- storage ----------------------------------------------------------------------------- */

/* Slot 0 holds the current key, and slots 1 to OLD_KEYS the previous ones, newest first. */
static void store_own_key(struct messenger *m, uint64_t group, uint32_t slot,
			  const struct key_dist *dist)
{
	struct buf b = BUF_INIT;

	key_dist_encode(dist, &b);
	messenger_row_put(m, KEYSTORE_SENDER_KEY, group, slot, b.data, b.len);
	prim_wipe_buf(&b);
}

/* A corrupt key is treated as missing, which causes a new one to be generated. */
static bool load_own_key(const struct messenger *m, uint64_t group, uint32_t slot,
			 struct key_dist *dist)
{
	struct buf b = BUF_INIT;
	int rv = messenger_row_get(m, KEYSTORE_SENDER_KEY, group, slot, &b);

	if (!rv)
		rv = key_dist_decode(dist, b.data, b.len);
	prim_wipe_buf(&b);
	return rv == 0;
}

void groups_store_sender_key(struct messenger *m, struct messenger_group *g)
{
	store_own_key(m, g->group, 0, &g->sender_key);
}

void groups_load_sender_key(struct messenger *m, struct messenger_group *g)
{
	load_own_key(m, g->group, 0, &g->sender_key);
}

/* Generates a new key, and retains the previous ones for members that missed them. */
static void rotate_key(struct messenger *m, struct messenger_group *g)
{
	struct key_dist old = { 0 };
	uint32_t slot;

	for (slot = OLD_KEYS; g->sender_key.key.iteration && slot; slot--) {
		if (load_own_key(m, g->group, slot - 1, &old))
			store_own_key(m, g->group, slot, &old);
		key_dist_release(&old);
	}
	key_dist_release(&g->sender_key);
	key_dist_generate(&g->sender_key, messenger_now_ms(m), m->cfg.rand);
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

static void load_remote_keys(const struct messenger *m, uint64_t group, uint64_t account,
			     uint32_t device, struct sender_key_record *s)
{
	struct buf b = BUF_INIT;

	sender_key_record_init(s);
	if (messenger_row_get(m, KEYSTORE_SENDER_KEYS, remote_row_id(group, account), device, &b) ==
	    0)
		sender_key_record_decode(s, b.data, b.len, NULL);
	prim_wipe_buf(&b);
}

static void store_remote_keys(struct messenger *m, uint64_t group, uint64_t account,
			      uint32_t device, const struct sender_key_record *s)
{
	struct buf b = BUF_INIT;

	sender_key_record_encode(s, &b);
	messenger_row_put(m, KEYSTORE_SENDER_KEYS, remote_row_id(group, account), device, b.data,
			  b.len);
	prim_wipe_buf(&b);
}

/* ---- distribution ------------------------------------------------------------------------ */

/* A re-registered member that awaits an admin's approval receives no keys. This account's other
 * devices always do. */
static bool keys_withheld(const struct messenger *m, const struct messenger_group *g,
			  uint64_t account)
{
	return account != m->cfg.account && groupstate_unapproved(&g->state, account);
}

void groups_revoke_keys(struct messenger *m, struct messenger_group *g, uint64_t account)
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

/* Returns true if a recipient's device list has changed, or the key is retired or expired. */
static bool needs_rotation(const struct messenger *m, const struct messenger_group *g)
{
	size_t i;

	for (i = 0; i < g->sender_key.n; i++) {
		const struct key_dist_recipient *recipient = &g->sender_key.recipients[i];
		const struct messenger_contact *contact = contacts_find(m, recipient->account);

		if (contact && contact->has_list && contact->list.epoch != recipient->list_epoch)
			return true;
	}
	return key_dist_needs_rotation(&g->sender_key, messenger_now_ms(m));
}

/* Returns true if the key was sent to every approved member that has a device list. */
static bool is_fully_distributed(const struct messenger *m, const struct messenger_group *g)
{
	uint32_t i;

	for (i = 0; i < g->state.n; i++) {
		const struct messenger_contact *contact = contacts_find(m, g->state.members[i]);

		if (keys_withheld(m, g, g->state.members[i]))
			continue;
		if (!contact || contact->want_list || (!contact->has_list && !contact->not_found) ||
		    (contact->has_list && !key_dist_find(&g->sender_key, contact->account)))
			return false;
	}
	return true;
}

static bool ensure_device_lists(struct messenger *m, const struct messenger_group *g)
{
	bool complete = true;
	uint32_t i;

	for (i = 0; i < g->state.n; i++) {
		struct messenger_contact *contact = contacts_find_or_add(m, g->state.members[i]);

		if (!contact->has_list && !contact->not_found && !contact->want_list)
			messenger_lookup(m, contact->account);
		complete = complete && !contact->want_list;
	}
	return complete;
}

/* Queues a sender key distribution message for the account's devices, excluding this one. */
static bool send_key_to(struct messenger *m, uint64_t group, struct key_dist *dist,
			const struct messenger_contact *contact)
{
	struct content c = { .kind = CONTENT_SENDER_KEY };
	struct buf message = BUF_INIT;
	uint64_t seq;
	int rv = 0;

	if (!key_dist_add_recipient(dist, contact->account, contact->list.epoch, group, &message)) {
		sender_key_retire(&dist->key);
		return false;
	}
	c.data = span_of(message.data, message.len);
	if (contact->account != m->cfg.account || contacts_has_other_devices(m, contact))
		rv = messenger_send(m, contact->account, &c, 0, &seq, NULL);
	prim_wipe_buf(&message);
	if (rv)
		key_dist_remove_recipient(dist, contact->account);
	return rv == 0;
}

/* Sends the key to the members that lack it. Returns true when distribution is complete. */
static bool distribute_key(struct messenger *m, struct messenger_group *g)
{
	uint32_t i;

	if (g->want_changes || g->unverified || !ensure_device_lists(m, g))
		return false;
	if (needs_rotation(m, g))
		rotate_key(m, g);
	for (i = 0; i < g->state.n; i++) {
		const struct messenger_contact *contact = contacts_find(m, g->state.members[i]);

		if (contact->has_list && !key_dist_find(&g->sender_key, contact->account) &&
		    !keys_withheld(m, g, contact->account) &&
		    !send_key_to(m, g->group, &g->sender_key, contact))
			return false; /* the outbox is full or the key needs rotation */
	}
	g->want_distribution = false;
	groups_store_sender_key(m, g);
	client_keys_ready(m->client, g->group);
	return true;
}

/* Keys are resent oldest first, each from the iteration that the account first received. */
void groups_resend_keys(struct messenger *m, struct messenger_group *g,
			const struct messenger_contact *contact)
{
	struct key_dist old = { 0 };
	uint32_t slot;

	if (!contact->has_list || groupstate_role(&g->state, contact->account) == GROUP_ROLE_NONE ||
	    keys_withheld(m, g, contact->account))
		return;
	for (slot = OLD_KEYS; slot; slot--) {
		if (load_own_key(m, g->group, slot, &old) &&
		    key_dist_find(&old, contact->account) &&
		    messenger_now_ms(m) < old.key.created_ms + OLD_KEYS_MS)
			send_key_to(m, g->group, &old, contact);
		key_dist_release(&old);
	}
	/* Do not resend a key that is due for rotation. The next message replaces it. */
	if (!needs_rotation(m, g) && key_dist_find(&g->sender_key, contact->account))
		send_key_to(m, g->group, &g->sender_key, contact);
}

/* ---- encryption -------------------------------------------------------------------------- */

static enum client_encrypt_result check_may_send(struct messenger *m, struct messenger_group *g,
						 uint8_t cls, const char **problem)
{
	if (g->want_changes || g->unverified || g->pending)
		return CLIENT_ENCRYPT_DEFERRED;
	*problem = NULL;
	if (g->invalid_history)
		*problem = "group-history";
	else if (g->not_found ||
		 (g->state.epoch && groupstate_role(&g->state, m->cfg.account) == GROUP_ROLE_NONE))
		*problem = "not-member";
	else if (cls == CLASS_MESSAGE && g->state.epoch &&
		 !groupstate_may_send(&g->state, m->cfg.account))
		*problem = "role";
	if (*problem)
		return CLIENT_ENCRYPT_REJECTED;
	if (g->state.epoch)
		return CLIENT_ENCRYPT_OK;
	groups_request_changes(g);
	return CLIENT_ENCRYPT_DEFERRED;
}

enum client_encrypt_result groups_encrypt(struct messenger *m, const struct client_entry *e,
					  struct client_out_envelope *out, const char **problem)
{
	struct messenger_group *g = groups_find_or_add(m, e->to);
	struct sender_key_context from = { .group = e->to,
					   .gepoch = g->state.epoch,
					   .account = m->cfg.account,
					   .device = m->cfg.device };
	enum client_encrypt_result result = check_may_send(m, g, e->cls, problem);
	struct buf plain = BUF_INIT;
	int rv;

	if (result != CLIENT_ENCRYPT_OK)
		return result;
	if (needs_rotation(m, g) || !is_fully_distributed(m, g)) {
		g->want_distribution = true;
		return CLIENT_ENCRYPT_DEFERRED;
	}
	rv = messenger_decrypt_stored(m->cfg.vault, e->mid, e->body, e->body_len, &plain);
	buf_clear(&m->ciphertext);
	if (!rv)
		rv = sender_key_encrypt(&g->sender_key.key, &from, plain.data, plain.len,
					messenger_now_ms(m), &m->ciphertext);
	prim_wipe_buf(&plain);
	if (rv) {
		*problem = "damaged";
		return CLIENT_ENCRYPT_REJECTED;
	}
	groups_store_sender_key(m, g);
	memset(out, 0, sizeof *out);
	out->list_epoch = g->state.epoch;
	out->body = m->ciphertext.data;
	out->body_len = (uint32_t)m->ciphertext.len;
	return CLIENT_ENCRYPT_OK;
}

/* A missing sender key may still be in transit. It is requested after this delay, and then
 * again with exponential backoff. */
#define KEY_DELAY_US 10000000ull
#define KEY_REQUESTS_MAX 3

/* Returns true if it is time to retry deferred messages and request their keys. */
static bool key_request_due(const struct messenger *m, const struct messenger_group *g)
{
	return g->key_request_us && clock_us(m->cfg.clock) >= g->key_request_us;
}

static void schedule_key_request(const struct messenger *m, struct messenger_group *g)
{
	g->key_request_us = g->key_requests == KEY_REQUESTS_MAX ?
				    0 :
				    clock_us(m->cfg.clock) + (KEY_DELAY_US << 6 * g->key_requests);
}

/* ---- decryption -------------------------------------------------------------------------- */

void groups_on_sender_key(struct messenger *m, uint64_t account, uint32_t device,
			  const struct span *data)
{
	struct sender_key_distribution received;
	struct sender_key_record s;

	if (sender_key_decode_distribution(&received, data->p, data->n, NULL) ||
	    !is_group_id(received.group)) {
		m->counts.invalid++;
		return;
	}
	load_remote_keys(m, received.group, account, device, &s);
	if (sender_key_record_add(&s, &received) == 0)
		store_remote_keys(m, received.group, account, device, &s);
	else
		m->counts.invalid++;
	sender_key_record_release(&s);
	prim_wipe(&received, sizeof received);
	groups_find_or_add(m, received.group)->want_decrypt = true;
}

/* Sender keys, account state and history are never sent to a group. */
static bool is_pairwise_only(uint8_t cls)
{
	return cls == CLASS_GROUP_KEY || cls == CLASS_STATE;
}

static enum client_decrypt_result validate_content(struct messenger *m,
						   const struct client_in_envelope *envelope,
						   struct buf *content)
{
	struct content c;
	int rv = content_decode(&c, content->data, content->len, NULL);

	if (is_pairwise_only(envelope->record.cls) ||
	    (rv != ERR_VERSION &&
	     (rv || !content_matches_envelope(&c, envelope->record.group, envelope->record.mid) ||
	      content_class(c.kind) != envelope->record.cls || c.kind == CONTENT_RETRY ||
	      c.kind == CONTENT_RESET)))
		return messenger_on_invalid_content(m, envelope, content);
	m->counts.decrypted++;
	return CLIENT_DECRYPT_OK;
}

static enum client_decrypt_result handle_decrypt_failure(struct messenger *m,
							 const struct client_in_envelope *envelope,
							 int rv)
{
	m->counts.unreadable++;
	if (envelope->record.cls != CLASS_MESSAGE)
		return CLIENT_DECRYPT_SILENT;
	messenger_emit(m, MESSENGER_EV_UNREADABLE, envelope->record.from, err_text(rv));
	return CLIENT_DECRYPT_FAILED;
}

/* After the server's 30-day retention period, a missing key can no longer arrive. */
static bool retention_expired(const struct messenger *m, const struct client_in_envelope *envelope)
{
	return messenger_now_ms(m) > envelope->record.time_ms + 30ull * 86400000;
}

#define RECHECKS_MAX 3 /* delayed fetches for a message's epoch, in case a replica is lagging */

/* Fetches the group changes that inbox record n depends on. Returns false if they do not exist:
 * the sender chooses the epoch that its message claims. */
static bool await_changes(struct messenger *m, struct messenger_group *g, uint64_t n)
{
	bool checked = m->retrying_deferred && n <= g->checked_n;

	if ((m->retrying_deferred && (g->not_found || g->invalid_history)) ||
	    (checked && g->rechecks >= RECHECKS_MAX))
		return false;
	if (checked)
		groups_schedule_recheck(m, g);
	else
		groups_on_hint(m, g);
	return true;
}

enum client_decrypt_result groups_decrypt(struct messenger *m,
					  const struct client_in_envelope *envelope,
					  struct buf *content)
{
	const struct client_record *rec = &envelope->record;
	struct messenger_group *g = groups_find_or_add(m, rec->group);
	struct sender_key_context from = { .group = rec->group,
					   .account = rec->from,
					   .device = rec->device };
	struct sender_key_record s;
	int rv;

	if (envelope->offset)
		group_pointers_add(&g->pointers, envelope);
	if (envelope->offset || group_pointers_must_wait(&g->pointers, envelope)) {
		messenger_defer_envelope(m, envelope);
		return CLIENT_DECRYPT_DEFERRED;
	}
	from.gepoch = sender_key_message_epoch(rec->body, rec->body_len);
	if (from.gepoch == 0)
		return handle_decrypt_failure(m, envelope, ERR_FORMAT);
	if (from.gepoch > g->state.epoch) {
		if (!await_changes(m, g, rec->n))
			return handle_decrypt_failure(m, envelope, ERR_PERM);
		messenger_defer_envelope(m, envelope);
		return CLIENT_DECRYPT_DEFERRED;
	}
	/* Check membership only for the current epoch, because a former member may have sent an
	 * older message before leaving. */
	if (from.gepoch == g->state.epoch &&
	    groupstate_role(&g->state, rec->from) == GROUP_ROLE_NONE) {
		m->counts.invalid++;
		return CLIENT_DECRYPT_SILENT;
	}
	load_remote_keys(m, rec->group, rec->from, rec->device, &s);
	rv = sender_key_decrypt(&s, &from, rec->body, rec->body_len, content);
	if (!rv)
		store_remote_keys(m, rec->group, rec->from, rec->device, &s);
	sender_key_record_release(&s);
	if (!rv)
		return validate_content(m, envelope, content);
	/* The key was withheld on purpose, so do not wait for it or request it. */
	if (rec->from != m->cfg.account &&
	    (from.gepoch < g->readable_from || groupstate_unapproved(&g->state, m->cfg.account)))
		return rec->cls == CLASS_MESSAGE ? CLIENT_DECRYPT_FAILED : CLIENT_DECRYPT_SILENT;
	if (rv == ERR_NO_SESSION && !retention_expired(m, envelope)) {
		const struct messenger_task t = { .type = TASK_REQUEST_KEY, .account = rec->from };

		/* Earlier rounds must not use up or delay those for another missing key. */
		if (!m->retrying_deferred && g->key_requests &&
		    (!g->key_request_us || g->key_request_from != rec->from))
			g->key_request_us = g->key_requests = 0;
		if (!g->key_requests)
			g->key_request_from = rec->from;
		/* The delay has already elapsed, for example before a restart. */
		if (m->retrying_deferred && !g->key_requests &&
		    messenger_now_ms(m) > rec->time_ms + KEY_DELAY_US / 1000)
			g->requesting_keys = true;
		if (g->requesting_keys)
			messenger_queue_task(m, &t);
		else if (!g->key_request_us)
			schedule_key_request(m, g);
		messenger_defer_envelope(m, envelope);
		return CLIENT_DECRYPT_DEFERRED;
	}
	if (rv == ERR_NO_SESSION || (rv == ERR_REPEATED && m->retrying_deferred) ||
	    rv == ERR_TOO_LARGE)
		return handle_decrypt_failure(m, envelope, rv);
	m->counts.invalid++;
	return CLIENT_DECRYPT_SILENT;
}

bool groups_poll(struct messenger *m, struct messenger_group *g)
{
	bool retried;

	if (key_request_due(m, g) && !g->want_changes) {
		g->want_decrypt = g->requesting_keys = true;
		g->key_request_us = 0;
	}
	retried = g->want_decrypt && !g->want_changes;
	if (retried) {
		g->want_decrypt = false;
		messenger_retry_deferred(m, g->group);
		if (messenger_pending_count(m) == 0)
			messenger_emit(m, MESSENGER_EV_CAUGHT_UP, g->group, NULL);
	}
	if (g->requesting_keys) {
		g->requesting_keys = false;
		g->key_requests++;
		schedule_key_request(m, g);
	}
	return (g->want_distribution && distribute_key(m, g)) || retried;
}
