/* Decides whom the session manager answers, and paces the work that other accounts cause. A limit
 * only delays work of the account or origin that has reached it. See inbound.h. */
#include "base/minmax.h"
#include "base/token_bucket.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/inbound.h"
#include "client/sessions/peers.h"

#define SECOND_US 1000000ull

struct rate {
	uint32_t burst;
	uint64_t interval_us;
};

/* The server allows a device 3,000 lookups at once and 10 per second. These leave at least a third
 * of that for the user's own sends. */
static const struct rate origin_rates[ORIGINS] = {
	[ORIGIN_CONTACT] = { 800, SECOND_US / 3 },
	[ORIGIN_MEMBER] = { 1000, SECOND_US / 2 },
	[ORIGIN_STRANGER] = { 200, SECOND_US },
};
static const struct rate account_rate = { 10, 60 * SECOND_US };

static const struct rate auto_message_rates[AUTO_MESSAGE_KINDS] = {
	[AUTO_HEARTBEAT] = { 10, 60 * SECOND_US },
	[AUTO_REQUEST_KEYS] = { 10, 3600 * SECOND_US },
	[AUTO_RESEND_KEYS] = { 10, 3600 * SECOND_US },
};

/* Returns the time from which the bucket has a token, or 0 if it has one. */
static uint64_t available_us(const struct session_manager *m, uint64_t bucket, struct rate rate)
{
	uint64_t now = clock_us(m->cfg.clock);
	uint64_t wait = token_bucket_wait(bucket, now, rate.burst, rate.interval_us);

	return wait ? now + wait : 0;
}

/* ---- Consent ----------------------------------------------------------------------------- */

static enum sessions_consent consent(const struct session_manager *m, uint64_t conversation)
{
	return m->cfg.consent ? m->cfg.consent(m->cfg.arg, conversation) : SESSIONS_ACCEPTED;
}

/* The server sets the request flag by the account's state, which all its devices share. This device
 * may know of an acceptance that the server had not recorded yet. */
static bool is_solicited(const struct session_manager *m, const struct client_record *r)
{
	return !(r->flags & CLIENT_RECORD_REQUEST) || r->from == m->cfg.account ||
	       consent(m, r->group ? r->group : r->from) == SESSIONS_ACCEPTED;
}

bool inbound_is_blocked(const struct session_manager *m, uint64_t account)
{
	return consent(m, account) == SESSIONS_BLOCKED;
}

bool sessions_may_respond(const struct session_manager *m, const struct client_record *r)
{
	return is_solicited(m, r) && !inbound_is_blocked(m, r->from);
}

bool inbound_group_is_accepted(const struct session_manager *m, uint64_t group)
{
	return consent(m, group) == SESSIONS_ACCEPTED;
}

enum origin inbound_origin(const struct session_manager *m, const struct client_record *r)
{
	const struct sessions_peer *peer = peers_find(m, r->from);

	if (is_solicited(m, r))
		return r->group ? ORIGIN_MEMBER : ORIGIN_CONTACT;
	return !r->group && peer && !(peer->flags & PEER_FLAG_STRANGER) ? ORIGIN_MEMBER :
									  ORIGIN_STRANGER;
}

/* ---- Background requests ----------------------------------------------------------------- */

void inbound_lookup(struct session_manager *m, uint64_t account, enum origin origin)
{
	struct sessions_peer *peer = peers_touch(m, account, origin);

	if (!peer->list_outdated || origin < peer->inbound.origin)
		peer->inbound.origin = origin;
	peer->list_outdated = true;
	in_flight_outdate(m, CALL_GET_LIST, account);
}

void sessions_seek_member_list(struct session_manager *m, uint64_t account)
{
	const struct sessions_peer *peer = peers_find_or_add(m, account);

	/* Only a full bucket is used, so that the account's records need not wait for a token. */
	if (!peer->list_outdated && peer->inbound.lookups_us <= clock_us(m->cfg.clock))
		inbound_lookup(m, account, ORIGIN_MEMBER);
}

void inbound_expedite_lookup(struct sessions_peer *peer)
{
	peer->want_list |= peer->list_outdated;
}

uint64_t inbound_budget_us(const struct session_manager *m, enum origin origin)
{
	return available_us(m, m->inbound->requests_us[origin], origin_rates[origin]);
}

uint64_t inbound_lookup_us(const struct session_manager *m, const struct sessions_peer *peer)
{
	return max_u64(inbound_budget_us(m, peer->inbound.origin),
		       available_us(m, peer->inbound.lookups_us, account_rate));
}

void inbound_charge(struct session_manager *m, enum origin origin, struct sessions_peer *peer)
{
	uint64_t now = clock_us(m->cfg.clock);

	token_bucket_charge(&m->inbound->requests_us[origin], now,
			    origin_rates[origin].interval_us);
	if (peer)
		token_bucket_charge(&peer->inbound.lookups_us, now, account_rate.interval_us);
}

/* ---- Automatic messages ------------------------------------------------------------------ */

void inbound_schedule_auto_messages(struct session_manager *m, uint64_t at_us)
{
	if (!m->inbound->auto_messages_us || at_us < m->inbound->auto_messages_us)
		m->inbound->auto_messages_us = max_u64(at_us, 1);
}

uint64_t inbound_auto_message_us(const struct session_manager *m, const struct sessions_peer *peer,
				 enum auto_message kind)
{
	return available_us(m, peer->inbound.auto_messages_us[kind], auto_message_rates[kind]);
}

void inbound_finish_auto_message(struct session_manager *m, struct sessions_peer *peer,
				 enum auto_message kind)
{
	token_bucket_charge(&peer->inbound.auto_messages_us[kind], clock_us(m->cfg.clock),
			    auto_message_rates[kind].interval_us);
	peer->inbound.due &= ~(1u << kind);
}

void inbound_add_auto_message(struct session_manager *m, struct sessions_peer *peer,
			      enum auto_message kind)
{
	peer->inbound.due |= 1u << kind;
	inbound_schedule_auto_messages(m, inbound_auto_message_us(m, peer, kind));
}
