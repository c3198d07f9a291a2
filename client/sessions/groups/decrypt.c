/* Authorizes and decrypts received group messages. A message is deferred while its body, the group
 * changes that it names, its sender's device list or its sender key are missing. */
#include "base/proto/message_class.h"
#include "client/sessions/deferred.h"
#include "client/sessions/groups/decrypt.h"
#include "client/sessions/groups/forks.h"
#include "client/sessions/groups/missing_keys.h"
#include "client/sessions/groups/pointers.h"
#include "client/sessions/groups/received_keys.h"
#include "client/sessions/groups/rights.h"
#include "client/sessions/inbound.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/removals.h"
#include "client/sessions/unreadable.h"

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

/* The resend that the placeholder causes is accepted only once the list has arrived. */
static enum delivery_decrypt_result await_list(struct session_manager *m,
					       const struct sessions_group *g,
					       const struct delivery_in_envelope *envelope)
{
	const struct client_record *r = &envelope->record;
	const struct sessions_peer *peer = peers_find(m, r->from);

	if (m->deferred->retrying && (r->n <= peer->looked_up_n || peer->lookup_abandoned))
		return sessions_on_unreadable(m, r,
					      "the server withholds its sender's device list");
	if (!peer->list_outdated)
		inbound_lookup(m, r->from, groups_origin(m, g));
	return deferred_keep(m, envelope, 0);
}

/* The deferred messages that are about to be retried may be lost ones, which come first. */
static bool must_follow_deferred(const struct session_manager *m, const struct sessions_group *g)
{
	const struct deferred_entry *retrying = m->deferred->retrying;

	return !(retrying && retrying->group) && g->want_decrypt && !g->want_changes &&
	       g->deferred.n && sessions_is_after_restore(m);
}

/* A resent message travels one-to-one, and so can overtake the replayed changes that admit its
 * sender or this account. They are not fetched, because only their notice shows whether the group
 * needs the user's consent. */
static bool precedes_admission(const struct session_manager *m, const struct sessions_group *g,
			       const struct client_record *r, uint64_t epoch, unsigned cls)
{
	if (r->from == m->cfg.account)
		return false;
	return !g || !g->state.epoch ||
	       (g->state.epoch < epoch && !(groupstate_role(&g->state, m->cfg.account) &&
					    groupstate_may_send(&g->state, r->from, cls)));
}

enum delivery_decrypt_result groups_check_resend(struct session_manager *m,
						 const struct delivery_in_envelope *decrypted,
						 const struct content *answer)
{
	struct delivery_in_envelope kept = *decrypted;
	const struct client_record *r = &kept.record;
	/* Its recipient may not know of a message that a restore has lost, and request it again. */
	bool lost = answer->lamport && answer->hash.len && sessions_is_after_restore(m);
	const struct sessions_group *g;
	struct content c = { .kind = CONTENT_UNKNOWN, .conversation = answer->group };

	if ((answer->data.len && !content_read(&c, &m->cfg.format, answer->data)) ||
	    !is_group_id(c.conversation))
		return DELIVERY_DECRYPT_OK;
	kept.resent_group = c.conversation;
	g = groups_find(m, c.conversation);
	if (lost &&
	    (precedes_admission(m, g, r, answer->version, content_resent_class(answer, &c)) ||
	     (g && must_follow_deferred(m, g))))
		return deferred_keep(m, &kept, 0);
	if (!g || !rights_need_newer_list(m, g, r, g->state.epoch, 0))
		return DELIVERY_DECRYPT_OK;
	if (lost)
		return await_list(m, g, &kept);
	inbound_lookup(m, r->from, groups_origin(m, g));
	return DELIVERY_DECRYPT_SILENT;
}

void groups_on_lookup_done(struct session_manager *m, uint64_t account)
{
	MAP_FOREACH(slot, &m->groups) {
		struct sessions_group *g = slot->val;

		for (size_t i = 0; i < g->deferred.n && !g->want_decrypt; i++)
			g->want_decrypt = g->deferred.entries[i].from == account &&
					  !g->deferred.entries[i].key_id;
	}
}

static enum delivery_decrypt_result decrypt_in_epoch(struct session_manager *m,
						     struct sessions_group *g,
						     const struct delivery_in_envelope *envelope,
						     const struct sender_key_context *from,
						     struct buf *content, uint64_t *tag)
{
	const struct client_record *rec = &envelope->record;
	struct group_identity identity;
	int rv;

	if (!rights_account_may_send(g, rec, from->gepoch, envelope->cutoff_epoch, &identity))
		return drop(m);
	if (rights_need_newer_list(m, g, rec, from->gepoch, envelope->cutoff_epoch))
		return await_list(m, g, envelope);
	*tag = sessions_identity_tag(identity.fingerprint);
	rv = received_keys_decrypt(m, rec, from, &identity, content);
	if (!rv && rights_device_may_send(m, g, rec, from->gepoch, envelope->cutoff_epoch) &&
	    forks_check_hash(m, g, rec->from, from->gepoch, from->state_hash))
		return validate_content(m, envelope, content);
	prim_wipe_buf(content);
	/* The key was withheld on purpose, so do not wait for it or request it. */
	if (rv && (from->gepoch < g->rights.readable_from || groups_awaits_new_approval(m, g)))
		return rec->cls == CLASS_MESSAGE ? DELIVERY_DECRYPT_FAILED :
						   DELIVERY_DECRYPT_SILENT;
	/* The key for an earlier message went to the lost device, so waiting cannot help. */
	if (rv == ERR_NO_SESSION && rec->time_ms / 1000 >= m->own->recovered_s)
		return missing_keys_await(m, g, envelope);
	/* A key that was resent starts after the messages that its sender had encrypted by then. */
	if (rv == ERR_NO_SESSION || rv == ERR_REPEATED || rv == ERR_TOO_LARGE)
		return sessions_on_unreadable(m, rec, "this device lacks the key for it");
	return drop(m);
}

enum delivery_decrypt_result groups_decrypt(struct session_manager *m,
					    const struct delivery_in_envelope *received,
					    struct buf *content, uint64_t *tag)
{
	struct delivery_in_envelope envelope = *received;
	const struct client_record *rec = &envelope.record;
	struct sessions_group *g = groups_find_or_add(m, rec->group);
	struct sender_key_context from = { .group = rec->group,
					   .account = rec->from,
					   .device = rec->device };
	enum delivery_decrypt_result result;

	if (!m->deferred->retrying) {
		envelope.cutoff_epoch = rights_on_message(m, g);
		removals_on_message(m, rec->from);
	}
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
		return must_follow_deferred(m, g) ?
			       deferred_keep(m, &envelope, 0) :
			       decrypt_in_epoch(m, g, &envelope, &from, content, tag);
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

bool groups_retry_decryption(struct session_manager *m, struct sessions_group *g)
{
	bool retried = retry_deferred(m, g);

	if (g->key_request_us && clock_us(m->cfg.clock) >= g->key_request_us) {
		missing_keys_check(m, g);
		retried = retry_deferred(m, g) || retried;
	}
	return retried;
}
