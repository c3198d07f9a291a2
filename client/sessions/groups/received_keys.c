/* Stores the sender keys of other devices, and decrypts with them. */
#include "client/sessions/deferred.h"
#include "client/sessions/groups/received_keys.h"

#include <string.h>

/* ---- Keys of members --------------------------------------------------------------------- */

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

void received_keys_delete(struct session_manager *m, const struct sessions_group *g)
{
	struct buf index = BUF_INIT;

	sessions_row_get(m, KEYSTORE_SENDER_KEYS, g->group, 0, &index);
	for (size_t at = 0; at + SENDER_SIZE <= index.len; at += SENDER_SIZE)
		delete_sender(m, g, index.data + at);
	sessions_row_put(m, KEYSTORE_SENDER_KEYS, g->group, 0, NULL, 0);
	buf_release(&index);
}

/* ---- Early keys -------------------------------------------------------------------------- */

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
		uint8_t fingerprint[DEVLIST_FINGERPRINT_LEN];
		const uint8_t *data;

		start = b.len - cursor_left(&c);
		cursor_copy(&c, fingerprint, sizeof fingerprint);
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

/* ---- Adding and using keys --------------------------------------------------------------- */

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

void received_keys_add(struct session_manager *m, uint64_t account, uint32_t device,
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

int received_keys_decrypt(struct session_manager *m, const struct client_record *r,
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
