/* Separates the messages of an account's successive identity keys. See identities.h. */
#include "client/contacts/names.h"
#include "client/timeline/exchange/identities.h"

/* A stranger or a fellow group member gets no conversation only for this notice. */
void identities_on_change(struct quipu *q, uint64_t account)
{
	struct msgrow row = { .conversation = account,
			      .author = account,
			      .kind = QUIPU_MESSAGE_IDENTITY_CHANGE,
			      .position = msgrow_last_position(q, account),
			      .time_ms = clock_wall_ms(q->clock) };
	struct summary s;

	summary_get(q, account, &s);
	if (!row.position && !s.n_pending && !contacts_is_named(q, account))
		return;
	row.position = position_end(row.position);
	row.lamport = row.position >> 8;
	rand_fill(q->rand, row.mid, sizeof row.mid);
	msgrow_insert(q, &row, bytes_of(NULL, 0));
	summary_get(q, account, &s);
	s.identity_row = row.id;
	summary_put(q, &s);
}

/* Returns 0 if no key is pinned. */
static uint64_t pinned_key(struct quipu *q, uint64_t account)
{
	struct sessions_peer_info peer;

	sessions_get_peer(q->sessions, account, &peer);
	return get_u64(peer.fingerprint);
}

void identities_on_forgotten(struct quipu *q, uint64_t account)
{
	struct summary s;

	summary_get(q, account, &s);
	s.forgotten_key = pinned_key(q, account);
	if (s.n_received && s.forgotten_key)
		summary_put(q, &s);
}

void identities_on_first_key(struct quipu *q, uint64_t account)
{
	struct summary s;

	summary_get(q, account, &s);
	if (s.forgotten_key && s.forgotten_key != pinned_key(q, account))
		identities_on_change(q, account);
}

/* A stranger has only the notice, and a fellow group member only a floor (resend_answers.c). */
bool identities_precedes_change(struct quipu *q, const struct msgrow *row)
{
	uint64_t floor = db_scalar(
		q->db, "SELECT change FROM resend_floors WHERE conversation = 0 AND account = ?",
		"i", row->author);
	struct summary s;

	summary_get(q, row->author, &s);
	return row->id <= floor || row->id < s.identity_row;
}

bool identities_alters_former(struct quipu *q, const struct msgrow *control, bool resent)
{
	struct msgrow target;

	if ((control->effect != EFFECT_EDIT && control->effect != EFFECT_DELETE) ||
	    !msgrow_find_key(q, control->conversation, control->target, &target) ||
	    target.author != control->author || target.kind == QUIPU_MESSAGE_UNDECRYPTABLE ||
	    target.flags & ROW_NEW_IDENTITY || !identities_precedes_change(q, &target))
		return false;
	/* The former identity's own group messages can still arrive. A resent message has the
	 * device number of its placeholder, which the server has chosen. */
	return resent ||
	       !sessions_device_has_former_identity(q->sessions, control->author, control->device);
}
