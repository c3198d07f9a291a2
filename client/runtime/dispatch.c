/* Passes the events of the delivery engine and the session manager to modules and operations. */
#include "client/runtime/runtime_impl.h"

void dispatch_delivery_event(void *arg, const struct delivery_event *ev)
{
	const struct client_record *r = ev->type == DELIVERY_EV_RECORD ? ev->record : NULL;
	const struct content *decoded = NULL;
	struct quipu *q = arg;
	struct content content;

	if (r && r->form == CLIENT_ENCRYPTED && content_read(&content, &q->format, r->body))
		decoded = &content;
	q->runtime->depth++;
	connection_on_delivery(q, ev);
	CALL_MODULES(q, on_delivery, ev, decoded);
	/* A server event means that a group or this account's device list has changed, or that
	 * this device's prekeys are running low. */
	if (r && r->cls == CLASS_EVENT && r->group)
		sessions_on_group_notice(q->sessions, r->group, r->body.data, r->body.len);
	else if (r && r->cls == CLASS_EVENT)
		sessions_refresh(q->sessions);
	if (r && r->cls == CLASS_EVENT && r->group && ev->seal.len)
		sessions_on_group_seal(q->sessions, r->group, r->body, ev->seal);
	ops_on_delivery(q, ev);
	q->runtime->depth--;
	runtime_wake(q);
}

void runtime_replay(struct quipu *q, const struct client_record *r, const struct content *c)
{
	const struct delivery_event ev = { .type = DELIVERY_EV_RECORD, .record = r };

	sessions_replay(q->sessions, r, c);
	CALL_MODULES(q, on_delivery, &ev, c);
	runtime_wake(q);
}

static enum sessions_consent consent(void *arg, uint64_t conversation)
{
	struct quipu *q = arg;
	const struct runtime_module *const *m = q->runtime->modules;

	while (!(*m)->consent)
		m++;
	return (*m)->consent(q, conversation);
}

static bool withholds(void *arg, const struct client_entry *entry, uint32_t device)
{
	struct quipu *q = arg;

	for (const struct runtime_module *const *m = q->runtime->modules; *m; m++)
		if ((*m)->withholds && (*m)->withholds(q, entry, device))
			return true;
	return false;
}

static void report_security(struct quipu *q, const struct sessions_event *ev, const char *name,
			    const char *text)
{
	struct quipu_error error;

	runtime_fail(&error, QUIPU_ERR_VERIFY, name, "%s%s%s%s", text, ev->reason ? " (" : "",
		     ev->reason ? ev->reason : "", ev->reason ? ")" : "");
	if (ev->type == SESSIONS_EV_IDENTITY || ev->type == SESSIONS_EV_ALARM ||
	    ev->type == SESSIONS_EV_GROUP_CONFLICT || ev->type == SESSIONS_EV_RESTORED ||
	    ev->type == SESSIONS_EV_WITHDRAWN)
		security_store(q, ev->account, &error);
	else
		runtime_emit(q, &(struct quipu_event){ .type = QUIPU_EVENT_SECURITY,
						       .id = ev->account,
						       .error = &error });
}

/* The timeline shows what a stranger has sent. It cannot raise security events too, or it could
 * push those about contacts out of their queue. */
static bool is_about_stranger(struct quipu *q, const struct sessions_event *ev)
{
	struct sessions_peer_info info;

	if (!q->sessions)
		return false;
	sessions_get_peer(q->sessions, ev->account, &info);
	return info.stranger && consent(q, ev->account) != SESSIONS_ACCEPTED;
}

static void on_sessions_event(void *arg, const struct sessions_event *ev)
{
	static const char *const notices[][2] = {
		[SESSIONS_EV_DEVICES] = { "devices-changed", "linked devices have changed" },
		[SESSIONS_EV_IDENTITY] = { "identity-changed",
					   "safety number has changed. The account was "
					   "re-registered, or someone is intercepting your "
					   "messages" },
		[SESSIONS_EV_ALARM] = { "alarm", "security alert: the server returned keys that "
						 "failed verification" },
		[SESSIONS_EV_GROUP_CONFLICT] = { "group-conflict",
						 "reports a different history of a group. Either "
						 "the server shows the members different "
						 "histories, or this report is false" },
		[SESSIONS_EV_RESTORED] = { "server-restored",
					   "the server reports that it was restored from a backup. "
					   "This device sends again what was lost" },
		[SESSIONS_EV_WITHDRAWN] = { "keys-withdrawn",
					    "keys that this device has used were lost in a "
					    "restore, and their owner has not returned them. They "
					    "may have been false; compare safety numbers" },
		[SESSIONS_EV_UNLISTED] = { "not-linked",
					   "this device is not linked to its account, so it "
					   "cannot send or read encrypted messages" },
		[SESSIONS_EV_ROW_LOST] = { "record-lost", "discarded a corrupt record of the "
							  "device database" },
	};
	struct quipu *q = arg;

	if (ev->type < sizeof notices / sizeof notices[0] && notices[ev->type][0] &&
	    !is_about_stranger(q, ev))
		report_security(q, ev, notices[ev->type][0], notices[ev->type][1]);
	if (ev->type == SESSIONS_EV_ROW_RESTORED)
		runtime_warn(q, QUIPU_ERR_STORAGE, "repaired",
			     "repaired a corrupt record of the device database (%s)", ev->reason);
	if (ev->type == SESSIONS_EV_GROUP_HELD)
		runtime_warn(q, QUIPU_ERR_SERVER, "restoring",
			     "cannot change the group yet: %s. That usually takes three minutes",
			     quipu_explain("restoring"));
	if (!q->sessions)
		return; /* it is still loading */
	if (ev->type == SESSIONS_EV_RESTORED)
		credentials_replay(q);
	if (ev->type == SESSIONS_EV_DISPLACED)
		credentials_stop(q, "keys-displaced");
	q->runtime->depth++;
	CALL_MODULES(q, on_sessions, ev);
	ops_on_sessions(q, ev);
	q->runtime->depth--;
	runtime_wake(q);
}

struct sessions_config dispatch_sessions_config(struct quipu *q)
{
	return (struct sessions_config){ .account = q->account,
					 .device = q->device,
					 .vault = q->vault,
					 .store = db_store(q->db),
					 .clock = q->clock,
					 .rand = q->rand,
					 .format = q->format,
					 .event = on_sessions_event,
					 .consent = consent,
					 .withholds = withholds,
					 .arg = q };
}

void runtime_prepare_outgoing(struct quipu *q, uint64_t to, struct content *c)
{
	CALL_MODULES(q, on_outgoing, to, c);
}

bool runtime_has_unsent(struct quipu *q, uint64_t conversation)
{
	for (const struct runtime_module *const *m = q->runtime->modules; *m; m++)
		if ((*m)->has_unsent && (*m)->has_unsent(q, conversation))
			return true;
	return false;
}

enum sessions_consent runtime_consent(struct quipu *q, uint64_t conversation)
{
	return consent(q, conversation);
}

void runtime_consent_changed(struct quipu *q, uint64_t conversation)
{
	CALL_MODULES(q, on_consent, conversation);
}
