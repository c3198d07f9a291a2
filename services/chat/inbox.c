/* The subscription policy of the chat service. It runs on the leader of an account's shard, where
 * it admits the account's devices and routes ephemeral signals to them.
 *
 * In a struct subscriber, `key` is the account, `reader` is the device, and `next_seq` is the inbox
 * sequence number to deliver next. A device's cursor is the highest number that it has
 * acknowledged. */
#include "services/chat/inbox.h"
#include "base/minmax.h"
#include "consensus/leader/subscription.h"
#include "services/account/account_fsm.h"
#include "services/chat/ephemeral.h"
#include "services/contact/contact.h"
#include "services/contact/contact_fsm.h"
#include "services/events.h"

/* ---- Admission --------------------------------------------------------------------------- */

static struct subscriber *find_device(struct node *node, uint32_t shard, uint64_t account,
				      uint32_t device)
{
	struct subscriber *sub = subscriber_first(node, shard, account);

	while (sub && sub->reader != device)
		sub = subscriber_next(sub);
	return sub;
}

bool inbox_device_connected(struct node *node, uint32_t shard, uint64_t account, uint32_t device)
{
	return find_device(node, shard, account, device) != NULL;
}

/* A device has at most one subscription, that of its latest session. The order of arrival does not
 * show which one that is: the session of a dead connection subscribes again after a leader change,
 * and a stalled gateway can read a `hello` long after the device has connected to another. */
static int replace_previous_session(struct node *node, uint32_t shard, const struct subscriber *sub)
{
	struct subscriber *previous = find_device(node, shard, sub->key, sub->reader);

	if (!previous)
		return 0;
	if (sub->yields && previous->session_ms > sub->session_ms)
		return ERR_EXISTS;
	/* The new subscription may be an abandoned attempt of the same session, which must then
	 * subscribe again instead of closing. */
	subscriber_end(previous, previous->session_ms == sub->session_ms &&
						 (previous->proxied || sub->proxied) ?
					 ERR_UNAVAILABLE :
					 ERR_EXISTS);
	return 0;
}

/* Checks that the device is active, and chooses where delivery starts: after its cursor, unless it
 * requested a position. `start` and `data` receive the result of account_get. */
static int admit_device(struct node *node, struct fsm *fsm, struct subscriber *sub,
			struct fsm_result *start, struct buf *data)
{
	const struct device_row *device =
		sub->next_seq ? NULL : account_get_device_row(fsm, sub->key, sub->reader);
	/* The position after the highest possible cursor is outside the range of the query. */
	struct account_get_request request = {
		sub->key, sub->reader, min_u64(device ? device->cursor + 1 : sub->next_seq, U53_MAX)
	};
	struct account_get_response account;
	struct buf encoded = BUF_INIT;
	struct err e = { 0 };
	int rv;

	operation_cmd(account_get(&request, NULL), &encoded);
	rv = fsm_query(fsm, encoded.data, encoded.len, start, data, &e);
	buf_release(&encoded);
	account = account_get_decode(rv, start);
	if (rv || account.status < 0)
		return rv == ERR_AGAIN ? rv : ERR_UNAVAILABLE;
	if (account.status == ST_DEVICE_LOST)
		return ERR_NO_SESSION;
	if (account.status)
		return account.status == ST_NOT_FOUND && !account.n_devices ? ERR_NOT_FOUND :
									      ERR_PERM;
	sub->note = account.n_devices > 1;
	if (!sub->next_seq)
		sub->next_seq = account.cursor + 1;
	/* Skip trimmed records. The client detects the gap from inbox_oldest in `start`. */
	if (sub->next_seq < account.inbox_oldest)
		sub->next_seq = account.inbox_oldest;
	return replace_previous_session(node, fsm->shard, sub);
}

/* A session copies its sends to the account's other devices, and learns from the start of its
 * subscription whether there are any. When that changes, it has to subscribe again. */
static int review_device(struct fsm *fsm, const struct subscriber *sub)
{
	if (!account_device_epoch(fsm, sub->key, sub->reader))
		return ERR_PERM;
	return sub->note == (account_get_row(fsm, sub->key)->n_devices > 1) ? 0 : ERR_UNAVAILABLE;
}

/* ---- Ephemeral signals ------------------------------------------------------------------- */

static void forward_signal(struct node *node, uint32_t shard, const struct ephemeral *signal,
			   const uint8_t *data, size_t len)
{
	struct subscriber *sub, *next;

	for (sub = subscriber_first(node, shard, signal->to); sub; sub = next) {
		next = subscriber_next(sub);
		if (!signal->to_device || signal->to_device == sub->reader)
			subscriber_send_datagram(sub, data, len);
	}
}

/* Responds with an online flag (u8) and, if offline, the last-seen Unix time in minutes (u32). */
static void send_presence(struct node *node, uint32_t shard, const struct ephemeral *request,
			  bool visible, uint64_t last_seen_ms)
{
	struct subscriber *online = subscriber_first(node, shard, request->to);
	uint8_t payload[5];
	struct ephemeral response = { .kind = EPHEMERAL_PRESENCE,
				      .to = request->from,
				      .from = request->to,
				      .to_device = request->from_device,
				      .bytes = payload,
				      .len = visible ? sizeof payload : 0 };

	while (online && !(online->flags & SUBSCRIBER_ONLINE))
		online = subscriber_next(online);
	payload[0] = online != NULL;
	put_u32(payload + 1, online ? 0 : (uint32_t)(last_seen_ms / 60000));
	ephemeral_send(node_client(node), &response);
}

/* Only accepted contacts may signal an account or request its presence. An account that hides its
 * own presence does not receive the presence of others. */
static void route_signal(struct node *node, struct fsm *fsm, const uint8_t *data, size_t len)
{
	struct ephemeral signal;
	uint32_t flags, settings;
	uint64_t last_seen_ms;
	bool accepted;

	if (!ephemeral_decode(&signal, data, len) || !fsm_key_readable(fsm, signal.to))
		return;
	flags = contact_lookup(fsm, signal.to, signal.from, &settings, &last_seen_ms);
	accepted = signal.to == signal.from ||
		   (flags & (CONTACT_ACCEPTED | CONTACT_BLOCKED)) == CONTACT_ACCEPTED;
	switch (signal.kind) {
	case EPHEMERAL_SIGNAL:
		if (accepted)
			forward_signal(node, fsm->shard, &signal, data, len);
		break;
	case EPHEMERAL_PRESENCE_REQUEST:
		send_presence(node, fsm->shard, &signal,
			      accepted && !(settings & SETTING_HIDE_PRESENCE), last_seen_ms);
		break;
	case EPHEMERAL_PRESENCE:
		forward_signal(node, fsm->shard, &signal, data,
			       settings & SETTING_HIDE_PRESENCE ? EPHEMERAL_HEADER_LEN : len);
		break;
	}
}

void inbox_serve(struct node *node)
{
	static const struct subscription_policy policy = {
		.admit = admit_device,
		.last_seq = account_inbox_end,
		.review_events = EVENT_DEVICE_ADDED | EVENT_DEVICE_REMOVED,
		.review = review_device,
		.datagram = route_signal,
	};

	subscription_set_policy(node, &policy);
}
