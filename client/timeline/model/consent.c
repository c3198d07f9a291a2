/* Decides whether the user has consented to a conversation. client/timeline/exchange/invitations.c
 * records the answers for groups. */
#include "client/contacts/contact_list.h"
#include "client/contacts/group_info.h"
#include "client/contacts/names.h"
#include "client/timeline/model/consent.h"

uint64_t invitation_answered_until(struct quipu *q, enum crdt_table table, uint64_t group)
{
	uint8_t key[8];
	const struct crdt_entry *entry = crdt_find(runtime_account_state(q), table,
						   crdt_conversation_key(key, group));

	return entry ? entry->number : 0;
}

bool invitations_lacks_consent(struct quipu *q, const struct summary *s, uint64_t lamport)
{
	return lamport > s->accepted && !s->n_pending &&
	       lamport > invitation_answered_until(q, CRDT_INVITATION, s->id);
}

bool invitations_is_open(struct quipu *q, const struct summary *s)
{
	const struct groupstate *state;

	if (!invitations_lacks_consent(q, s, s->requested) ||
	    s->requested <= invitation_answered_until(q, CRDT_DECLINED, s->id) ||
	    groups_is_denied(q, s->id) || (s->inviter && contacts_is_blocked(q, s->inviter)))
		return false;
	state = runtime_group_state(q, s->id);
	/* A device that was linked after a decline never gets the state. */
	return state ? groupstate_role(state, q->account) :
		       !invitation_answered_until(q, CRDT_DECLINED, s->id);
}

/* A request was accepted if this account has answered it or named its author, or if a later
 * message has no request flag. */
bool message_is_request(struct quipu *q, const struct summary *s, uint64_t lamport)
{
	if (is_group_id(s->id))
		return invitations_lacks_consent(q, s, lamport);
	return lamport > s->accepted && !s->answered && !contacts_is_saved(q, s->id);
}

bool timeline_is_accepted(struct quipu *q, uint64_t conversation)
{
	struct summary s;

	summary_get(q, conversation, &s);
	if (is_group_id(conversation))
		return !message_is_request(q, &s, s.requested);
	return !contacts_is_blocked(q, conversation) &&
	       (conversation == q->account || s.answered || s.accepted > s.requested ||
		contacts_is_saved(q, conversation) || contacts_is_accepted(q, conversation));
}

static bool has_written_to(struct quipu *q, uint64_t conversation)
{
	struct summary s;

	summary_get(q, conversation, &s);
	return s.answered;
}

/* A change can name any account as its actor, so the key must be the one that the user knows.
 * This account's own changes prove nothing, because a removed device can still sign some. */
static bool has_chosen_inviter(struct quipu *q, const struct group_info *info)
{
	struct sessions_peer_info inviter;

	if (!info->inviter || info->inviter == q->account ||
	    contacts_is_blocked(q, info->inviter) ||
	    !(contacts_is_saved(q, info->inviter) || has_written_to(q, info->inviter)))
		return false;
	sessions_get_peer(q->sessions, info->inviter, &inviter);
	if (inviter.epoch < info->inviter_identity.list_epoch)
		sessions_lookup(q->sessions, info->inviter);
	return sessions_is_current_device(q->sessions, info->inviter, info->inviter_device) &&
	       !(inviter.verified && inviter.changed) &&
	       !memcmp(inviter.fingerprint, info->inviter_identity.fingerprint,
		       sizeof inviter.fingerprint);
}

bool group_was_chosen(struct quipu *q, const struct group_info *info)
{
	return timeline_is_accepted(q, info->id) &&
	       (info->flags & GROUP_CHOSEN || has_written_to(q, info->id) ||
		invitation_answered_until(q, CRDT_CHOSEN, info->id) || has_chosen_inviter(q, info));
}
