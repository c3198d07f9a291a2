/* Keeps the group messages whose sender key has not arrived, and requests that key. */
#include "client/sessions/deferred.h"
#include "client/sessions/groups/missing_keys.h"
#include "client/sessions/inbound.h"
#include "client/sessions/unreadable.h"

/* A missing sender key may still be in transit. It is requested after this delay, and then again
 * with exponential backoff. The response decrypts only later messages, so after report_delay_ms()
 * the message is also reported as undecryptable and requested itself. The original key or the
 * resent message supplies it, whichever arrives first. */
#define KEY_DELAY_US 10000000ull
#define KEY_REQUESTS_MAX 3
#define KEY_CHECK_US (3600 * 1000000ull) /* interval of the checks after the last request */
#define KEY_WAIT_MS (30 * 86400000ull)	 /* the server's retention, after which no key arrives */

static bool has_waited(const struct session_manager *m, const struct deferred_entry *entry,
		       uint64_t ms)
{
	return entry && groups_has_elapsed(m, entry->since_ms, ms);
}

/* The short delay applies once the key has been requested, or cannot be. The long one covers
 * pending invitations. */
static uint64_t report_delay_ms(const struct session_manager *m, const struct sessions_group *g)
{
	return g->key_requests || !groupstate_role(&g->state, m->cfg.account) ? 60000 : 3600000;
}

enum delivery_decrypt_result missing_keys_await(struct session_manager *m, struct sessions_group *g,
						const struct delivery_in_envelope *envelope)
{
	const struct client_record *r = &envelope->record;
	uint64_t now = clock_us(m->cfg.clock);

	if (has_waited(m, m->deferred->retrying, KEY_WAIT_MS))
		return sessions_on_unreadable(m, r, err_text(ERR_NO_SESSION));
	if (has_waited(m, m->deferred->retrying, report_delay_ms(m, g)) &&
	    !m->deferred->retrying->reported) {
		deferred_mark_reported(m, envelope);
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
void missing_keys_check(struct session_manager *m, struct sessions_group *g)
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
