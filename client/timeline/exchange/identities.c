/* Adds the notices of changed identity keys to the timeline. See identities.h. */
#include "base/minmax.h"
#include "client/contacts/names.h"
#include "client/timeline/exchange/identities.h"
#include "client/timeline/model/deletions.h"

/* Returns the notice that follows a position. Its key names the former identity, and is that of no
 * message, because no author has the ID 0. */
static struct msgrow make_notice(struct quipu *q, uint64_t account, uint64_t former,
				 uint64_t position, uint64_t time_ms)
{
	struct msgrow notice = { .conversation = account,
				 .author = account,
				 .kind = QUIPU_MESSAGE_IDENTITY_CHANGE,
				 .position = position_end(position),
				 .lamport = position >> 8,
				 .time_ms = time_ms };
	uint8_t name[16];

	put_u64(name, account);
	put_u64(name + 8, former);
	notice.key = msgrow_key(q, 0, name);
	return notice;
}

static void insert_notice(struct quipu *q, struct msgrow *notice)
{
	rand_fill(q->rand, notice->mid, sizeof notice->mid);
	msgrow_insert(q, notice, bytes_of(NULL, 0));
}

/* A stranger or a fellow group member gets no conversation only for this notice. It follows the
 * messages that were deleted with the conversation, or it would be erased with them. */
void identities_on_change(struct quipu *q, uint64_t account, uint64_t former)
{
	uint64_t last = msgrow_last_position(q, account);
	uint64_t position = max_u64(last, position_of(deletion_highest_lamport(q, account)));
	struct msgrow notice = make_notice(q, account, former, position, clock_wall_ms(q->clock));
	struct summary s;

	summary_get(q, account, &s);
	if (last || s.n_pending || s.answered || contacts_is_saved(q, account))
		insert_notice(q, &notice);
}

/* Returns 0 if no key is pinned. */
static uint64_t pinned_identity(struct quipu *q, uint64_t account)
{
	struct sessions_peer_info peer;

	runtime_read_keys(q, account, &peer);
	return sessions_identity_tag(peer.fingerprint);
}

/* A notice precedes the message if the change was seen before the history arrived. */
static void place_notice_after(struct quipu *q, const struct msgrow *row)
{
	struct msgrow notice = make_notice(q, row->author, row->identity, row->position,
					   row->time_ms);
	struct msgrow stored;

	if (!msgrow_find_key(q, row->conversation, notice.key, &stored)) {
		notice.flags = row->flags & ROW_IMPORTED;
		insert_notice(q, &notice);
	} else if (stored.position < row->position) {
		stored.position = notice.position;
		stored.lamport = notice.lamport;
		msgrow_update(q, &stored);
	}
}

void identities_on_import(struct quipu *q, const struct msgrow *row)
{
	uint64_t pinned;

	if (row->author != row->conversation || !row->identity || !msgrow_is_chat(row))
		return;
	pinned = pinned_identity(q, row->author);
	if (pinned && pinned != row->identity)
		place_notice_after(q, row);
}

void identities_on_first_key(struct quipu *q, uint64_t account)
{
	uint64_t id = db_scalar(q->db,
				"SELECT id FROM messages INDEXED BY messages_conversation"
				" WHERE conversation = ? AND lane = ? AND identity NOT IN (0, ?)"
				" ORDER BY position DESC",
				"iii", account, LANE_VISIBLE, pinned_identity(q, account));
	struct msgrow row;

	if (msgrow_get(q, id, &row))
		place_notice_after(q, &row);
}
