/* Polls. Votes and closings are control messages, which never modify the poll. The author's first
 * closing ends it, and each account's last valid vote before that counts, both in the order of the
 * timeline. All devices therefore get the same result, whatever the order of arrival.
 *
 * The voter is the authenticated author of the control message, and that message finds only a
 * target in the conversation in which it has arrived. */
#include "client/timeline/model/current.h"
#include "client/timeline/model/polls.h"

#define VOTERS_MAX GROUPSTATE_MEMBERS_MAX /* former members count too */
#define CLOCK_SKEW_MS 10000		  /* between the shards that accept a vote and a closing */

static_assert(QUIPU_QUESTION_MAX == CONTENT_QUESTION_MAX &&
		      QUIPU_OPTIONS_MAX == CONTENT_OPTIONS_MAX &&
		      QUIPU_OPTION_MAX == CONTENT_OPTION_MAX,
	      "the limits of the API are those of the content format");

bool polls_allows(const struct content *poll, uint32_t choices)
{
	struct bytes rest = poll->options, option;

	if (!(poll->flags & CONTENT_MULTIPLE) && choices & (choices - 1))
		return false;
	while (content_next_option(&rest, &option))
		choices >>= 1;
	return !choices;
}

uint64_t polls_closing(struct quipu *q, const struct msgrow *poll)
{
	return db_scalar(
		q->db, "SELECT id" OF_TARGET " AND effect = ? AND author = ? ORDER BY position, id",
		"iiii", poll->conversation, poll->key, EFFECT_POLL_CLOSE, poll->author);
}

/* The position and the server's time from which votes are too late. In a one-to-one conversation,
 * the vote of a device that has not seen the closing can precede it, however late it is sent. */
struct end {
	uint64_t position, time_ms;
};

static struct end end_of(struct quipu *q, const struct msgrow *poll)
{
	struct end end = { INT64_MAX, INT64_MAX };
	struct msgrow closing;

	if (!msgrow_get(q, polls_closing(q, poll), &closing))
		return end;
	end.position = closing.position;
	if (!msgrow_is_pending(&closing))
		end.time_ms = closing.time_ms + CLOCK_SKEW_MS;
	return end;
}

struct vote {
	uint64_t id; /* 0 if the account has none */
	uint32_t choices;
};

static struct vote counted_vote(struct quipu *q, const struct msgrow *poll, const struct content *c,
				uint64_t account, struct end end)
{
	sqlite3_stmt *s = db_query(q->db,
				   "SELECT id" OF_TARGET
				   " AND effect = ? AND author = ? AND position < ?"
				   " AND time_ms < ? ORDER BY position DESC, id DESC",
				   "iiiiii", poll->conversation, poll->key, EFFECT_VOTE, account,
				   end.position, end.time_ms);
	struct vote vote = { 0 };
	struct current current;
	struct msgrow row;

	while (db_step(q->db, s)) {
		if (!msgrow_get(q, db_u64(s, 0), &row))
			continue;
		current_load(q, &row, &current);
		if (current.readable && polls_allows(c, current.content.choices))
			vote = (struct vote){ row.id, current.content.choices };
		current_release(&current);
		if (vote.id) {
			db_done(s);
			break;
		}
	}
	return vote;
}

uint64_t polls_decisive_control(struct quipu *q, const struct msgrow *control)
{
	struct current current;
	struct msgrow poll;
	uint64_t id;

	if ((control->effect != EFFECT_VOTE && control->effect != EFFECT_POLL_CLOSE) ||
	    !msgrow_find_key(q, control->conversation, control->target, &poll))
		return 0;
	if (control->effect == EFFECT_POLL_CLOSE)
		return polls_closing(q, &poll);
	current_load(q, &poll, &current);
	id = counted_vote(q, &poll, &current.content, control->author, end_of(q, &poll)).id;
	current_release(&current);
	return id;
}

const struct quipu_tally *polls_tally(struct quipu *q, void *result, const struct msgrow *poll,
				      const struct content *c)
{
	struct quipu_tally *tally = result_alloc(result, sizeof *tally);
	struct quipu_tally_option *options = result_alloc(result,
							  CONTENT_OPTIONS_MAX * sizeof *options);
	struct buf voters[CONTENT_OPTIONS_MAX] = { 0 };
	const struct end end = end_of(q, poll);
	uint64_t account = 0;
	struct bytes rest = c->options, text;

	*tally = (struct quipu_tally){ .multiple = c->flags & CONTENT_MULTIPLE,
				       .closed = end.position != INT64_MAX,
				       .options = options };
	while (content_next_option(&rest, &text))
		options[tally->n_options++].text = result_copy(result, text.data, text.len);
	for (unsigned n = 0;
	     n < VOTERS_MAX && (account = controls_next_account(q, poll, EFFECT_VOTE, account));
	     n++) {
		uint32_t choices = counted_vote(q, poll, c, account, end).choices;

		for (size_t i = 0; i < tally->n_options; i++)
			if (choices >> i & 1)
				buf_put(&voters[i], &account, sizeof account);
	}
	for (size_t i = 0; i < tally->n_options; i++) {
		options[i].n_voters = voters[i].len / sizeof account;
		if (voters[i].len)
			options[i].voters = memcpy(result_alloc(result, voters[i].len),
						   voters[i].data, voters[i].len);
		buf_release(&voters[i]);
	}
	return tally;
}
