/* Decides whom the session manager answers, and paces the work that other accounts cause. A limit
 * only delays work of the account or origin that has reached it. See inbound.h. */
#include "base/minmax.h"
#include "base/token_bucket.h"
#include "client/sessions/groups.h"

#define SECOND_US 1000000ull
#define DUTY_RETRY_US (60 * SECOND_US) /* after the outbox has refused a message */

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

static const struct rate duty_rates[DUTIES] = {
	[DUTY_HEARTBEAT] = { 10, 60 * SECOND_US },
	[DUTY_REQUEST_KEYS] = { 10, 3600 * SECOND_US },
	[DUTY_RESEND_KEYS] = { 10, 3600 * SECOND_US },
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
	const struct sessions_contact *contact = contacts_find(m, r->from);

	if (is_solicited(m, r))
		return r->group ? ORIGIN_MEMBER : ORIGIN_CONTACT;
	return !r->group && contact && !(contact->flags & CONTACT_FLAG_STRANGER) ? ORIGIN_MEMBER :
										   ORIGIN_STRANGER;
}

struct sessions_contact *inbound_contact(struct session_manager *m, uint64_t account,
					 enum origin origin)
{
	struct sessions_contact *contact = contacts_find(m, account);

	if (!contact) {
		contact = contacts_find_or_add(m, account);
		contact->flags = origin == ORIGIN_STRANGER ? CONTACT_FLAG_STRANGER : 0;
		m->inbound.count_strangers |= origin == ORIGIN_STRANGER;
	} else if (origin != ORIGIN_STRANGER && contact->flags & CONTACT_FLAG_STRANGER) {
		contact->flags &= (uint8_t)~CONTACT_FLAG_STRANGER;
		contact->inbound.origin = origin;
		if (contact->has_list)
			contacts_store_entry(m, contact);
	}
	contact->inbound.active_us = clock_us(m->cfg.clock);
	return contact;
}

/* ---- Background requests ----------------------------------------------------------------- */

void inbound_lookup(struct session_manager *m, uint64_t account, enum origin origin)
{
	struct sessions_contact *contact = inbound_contact(m, account, origin);

	if (!contact->list_outdated || origin < contact->inbound.origin)
		contact->inbound.origin = origin;
	contact->list_outdated = true;
	requests_outdate(m, CALL_GET_LIST, account);
}

void inbound_expedite_lookup(struct sessions_contact *contact)
{
	contact->want_list |= contact->list_outdated;
}

uint64_t inbound_budget_us(const struct session_manager *m, enum origin origin)
{
	return available_us(m, m->inbound.requests_us[origin], origin_rates[origin]);
}

uint64_t inbound_lookup_us(const struct session_manager *m, const struct sessions_contact *contact)
{
	return max_u64(inbound_budget_us(m, contact->inbound.origin),
		       available_us(m, contact->inbound.lookups_us, account_rate));
}

void inbound_charge(struct session_manager *m, enum origin origin, struct sessions_contact *contact)
{
	uint64_t now = clock_us(m->cfg.clock);

	token_bucket_charge(&m->inbound.requests_us[origin], now, origin_rates[origin].interval_us);
	if (contact)
		token_bucket_charge(&contact->inbound.lookups_us, now, account_rate.interval_us);
}

/* ---- Automatic messages ------------------------------------------------------------------ */

static void schedule_duties(struct session_manager *m, uint64_t at_us)
{
	if (!m->inbound.duties_us || at_us < m->inbound.duties_us)
		m->inbound.duties_us = max_u64(at_us, 1);
}

void inbound_add_duty(struct session_manager *m, struct sessions_contact *contact, enum duty duty)
{
	contact->inbound.due |= 1u << duty;
	schedule_duties(m, available_us(m, contact->inbound.duties_us[duty], duty_rates[duty]));
}

static int perform_duty(struct session_manager *m, const struct sessions_contact *contact,
			enum duty duty)
{
	struct content request = { .kind = CONTENT_RETRY, .reason = CONTENT_NO_SENDER_KEY };
	uint64_t seq;

	if (inbound_is_blocked(m, contact->account))
		return 0;
	if (duty == DUTY_HEARTBEAT)
		return sessions_send_heartbeat(m, contact->account);
	if (duty == DUTY_REQUEST_KEYS)
		return sessions_send(m, contact->account, &request, 0, &seq, NULL);
	MAP_FOREACH(slot, &m->groups)
		groups_resend_keys(m, slot->val, contact);
	return 0;
}

static void perform_duties(struct session_manager *m, struct sessions_contact *contact)
{
	struct inbound_contact *in = &contact->inbound;
	uint64_t now = clock_us(m->cfg.clock);

	for (enum duty duty = 0; duty < DUTIES; duty++) {
		uint64_t at_us = available_us(m, in->duties_us[duty], duty_rates[duty]);

		if (!(in->due >> duty & 1))
			continue;
		if (at_us) {
			schedule_duties(m, at_us);
		} else if (perform_duty(m, contact, duty)) {
			schedule_duties(m, now + DUTY_RETRY_US);
		} else {
			token_bucket_charge(&in->duties_us[duty], now,
					    duty_rates[duty].interval_us);
			in->due &= ~(1u << duty);
		}
	}
}

/* ---- Strangers --------------------------------------------------------------------------- */

/* Those with pending work are bounded by the limits of that work. */
static bool is_idle_stranger(const struct session_manager *m,
			     const struct sessions_contact *contact)
{
	return contact->flags & CONTACT_FLAG_STRANGER && !contact->inbound.deferred.n &&
	       !contact->list_outdated && !contact->want_history &&
	       !requests_concern(m, contact->account);
}

/* Returns the least recently active stranger if there are too many, or else NULL. */
static struct sessions_contact *excess_stranger(const struct session_manager *m)
{
	struct sessions_contact *oldest = NULL;
	size_t n = 0;

	MAP_FOREACH(slot, &m->contacts) {
		struct sessions_contact *contact = slot->val;

		if (!is_idle_stranger(m, contact))
			continue;
		n++;
		if (!oldest || contact->inbound.active_us < oldest->inbound.active_us)
			oldest = contact;
	}
	return n > INBOUND_STRANGERS_MAX ? oldest : NULL;
}

/* Their messages stay. Later ones in the lost sessions are requested again on acceptance. */
static void forget_excess_strangers(struct session_manager *m)
{
	struct sessions_contact *contact;

	while ((contact = excess_stranger(m))) {
		if (m->cfg.consent && consent(m, contact->account) == SESSIONS_ACCEPTED)
			inbound_contact(m, contact->account, ORIGIN_CONTACT);
		else
			contacts_forget(m, contact);
	}
}

bool inbound_poll(struct session_manager *m)
{
	struct buf accounts = BUF_INIT;

	if (m->inbound.count_strangers && m->contacts.len > INBOUND_STRANGERS_MAX)
		forget_excess_strangers(m);
	m->inbound.count_strangers = false;
	if (!m->inbound.duties_us || clock_us(m->cfg.clock) < m->inbound.duties_us)
		return false;
	m->inbound.duties_us = 0;
	/* Sending may add entries to the map. */
	MAP_FOREACH(slot, &m->contacts)
		if (((const struct sessions_contact *)slot->val)->inbound.due)
			buf_u64(&accounts, slot->key);
	for (size_t at = 0; at < accounts.len; at += 8)
		perform_duties(m, contacts_find(m, get_u64(accounts.data + at)));
	buf_release(&accounts);
	return true;
}
