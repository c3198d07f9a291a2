/* Reports the inbox records that a device cannot decrypt or decode, and starts their recovery. */
#include "client/sessions/account_state.h"
#include "client/sessions/group_table.h"
#include "client/sessions/inbound.h"
#include "client/sessions/peers.h"
#include "client/sessions/unreadable.h"

enum delivery_decrypt_result sessions_report_unreadable(struct session_manager *m,
							enum sessions_event_type type,
							const struct client_record *r,
							const char *reason)
{
	const struct sessions_event ev = {
		.type = type, .account = r->from, .reason = reason, .record = r
	};

	m->counts.unreadable++;
	if (r->cls != CLASS_MESSAGE && r->cls != CLASS_CONTROL)
		return DELIVERY_DECRYPT_SILENT;
	if (m->cfg.event)
		m->cfg.event(m->cfg.arg, &ev);
	return DELIVERY_DECRYPT_FAILED;
}

bool sessions_may_request(const struct session_manager *m, const struct client_record *r)
{
	return sessions_may_respond(m, r) ||
	       (groups_share_accepted(m, r->from) && !inbound_is_blocked(m, r->from));
}

/* A record of the group key class may have been a sender key. The others of that class are repeated
 * by their senders or on request, which needs a working session. Receipts are best effort. */
enum delivery_decrypt_result sessions_on_unreadable(struct session_manager *m,
						    const struct client_record *r,
						    const char *reason)
{
	const struct sessions_event ev = { .type = SESSIONS_EV_ANSWER_UNREADABLE,
					   .account = r->from,
					   .record = r };

	if (r->cls == CLASS_GROUP_KEY && !r->group && m->cfg.event)
		m->cfg.event(m->cfg.arg, &ev);
	if (r->cls == CLASS_STATE && r->from == m->cfg.account)
		account_state_on_unreadable(m, r->device);
	if (r->cls == CLASS_GROUP_KEY && !r->group &&
	    (r->from == m->cfg.account || groups_share_accepted(m, r->from))) {
		sessions_renew_session(m, r->from, r->device);
		inbound_add_auto_message(m, peers_find(m, r->from), AUTO_REQUEST_KEYS);
	} else if (r->cls == CLASS_GROUP_KEY && !r->group && sessions_may_respond(m, r)) {
		sessions_renew_session(m, r->from, r->device);
		inbound_add_auto_message(m, peers_find(m, r->from), AUTO_HEARTBEAT);
	}
	return sessions_report_unreadable(m, SESSIONS_EV_UNREADABLE, r, reason);
}

enum delivery_decrypt_result sessions_on_invalid_content(
	struct session_manager *m, const struct delivery_in_envelope *envelope, struct buf *content)
{
	m->counts.invalid++;
	prim_wipe_buf(content);
	return envelope->record.cls == CLASS_MESSAGE ? DELIVERY_DECRYPT_OK :
						       DELIVERY_DECRYPT_SILENT;
}
