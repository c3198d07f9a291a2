/* The libquipu calls that queue a message. They reject everything that a recipient could not
 * decode, so that a message is never reported as sent and then lost. */
#include "base/codec/utf8.h"
#include "client/content/markup.h"
#include "client/quipu_identity.h"
#include "client/timeline/cancel.h"
#include "client/timeline/exchange/queue.h"
#include "client/timeline/expiry.h"
#include "client/timeline/model/controls.h"
#include "client/timeline/model/marks.h"
#include "client/timeline/model/message.h"
#include "client/timeline/model/polls.h"
#include "client/timeline/send.h"

#include <inttypes.h>
#include <stdlib.h>

#define TTL_MAX_S (30 * 86400)

static_assert(QUIPU_TEXT_MAX == CONTENT_TEXT_MAX && QUIPU_REACTION_MAX == CONTENT_REACTION_MAX &&
		      QUIPU_ATTACHMENTS_MAX == CONTENT_ATTACHMENTS_MAX,
	      "the limits of the API are those of the content format");

/* ---- Validation -------------------------------------------------------------------------- */

static int check_text(const char *what, struct bytes text, size_t max, struct quipu_error *error)
{
	if (text.len > max)
		return runtime_fail(error, QUIPU_ERR_INVALID, "too-long",
				    "cannot send: the %s is %zu bytes, the limit is %zu", what,
				    text.len, max);
	if (!utf8_valid(text.data, text.len))
		return runtime_fail(error, QUIPU_ERR_INVALID, "not-utf8",
				    "cannot send: the %s is not valid UTF-8", what);
	return QUIPU_OK;
}

static int reject(struct quipu_error *error, const char *cause)
{
	return runtime_fail(error, QUIPU_ERR_INVALID, "invalid", "cannot send: %s", cause);
}

static int check_ranges(const struct quipu_draft *draft, struct bytes text,
			struct quipu_error *error)
{
	if (draft->n_ranges > QUIPU_RANGES_MAX)
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot send: the message has %zu ranges, the limit is %d",
				    draft->n_ranges, QUIPU_RANGES_MAX);
	for (size_t i = 0; i < draft->n_ranges; i++) {
		const struct quipu_range *r = &draft->ranges[i];

		if (!range_fits(r, text))
			return reject(error, "a range has an unknown style, or does not consist of "
					     "whole characters of the text");
		if (r->style != QUIPU_STYLE_MENTION)
			continue;
		if (!r->account || is_group_id(r->account))
			return reject(error, "only accounts can be mentioned");
		for (const struct quipu_range *other = draft->ranges; other < r; other++)
			if (other->style == r->style && other->start < range_end(r) &&
			    r->start < range_end(other))
				return reject(error, "two mentions overlap");
	}
	return QUIPU_OK;
}

/* Sets the text and the ranges of the content, which then point into the empty `storage`. */
static int set_text(const struct quipu_draft *draft, bool may_be_empty, struct content *c,
		    struct buf *storage, struct quipu_error *error)
{
	const char *text = draft->text ? draft->text : "";
	struct rich_text rich;

	c->text = bytes_of(text, draft->text && draft->text_size ? draft->text_size : strlen(text));
	if (!c->text.len && !may_be_empty)
		return runtime_fail(error, QUIPU_ERR_INVALID, "empty",
				    "cannot send: the message is empty");
	if (check_text("message", c->text, QUIPU_TEXT_MAX, error) ||
	    check_ranges(draft, c->text, error))
		return QUIPU_ERR_INVALID;
	if (!draft->n_ranges && !(draft->flags & QUIPU_SEND_MARKUP))
		return QUIPU_OK;
	rich_text_init(&rich, c->text, draft->ranges, draft->n_ranges);
	markup_hide_names(&rich);
	ranges_normalize(&rich.ranges);
	if (draft->flags & QUIPU_SEND_MARKUP)
		markup_parse(&rich);
	buf_reserve(storage, rich.text.len + CONTENT_RANGES_LEN_MAX);
	buf_put(storage, rich.text.data, rich.text.len);
	ranges_encode(storage, &rich.ranges);
	c->text = bytes_of(storage->data, rich.text.len);
	c->ranges = bytes_of(storage->data + c->text.len, storage->len - c->text.len);
	prim_wipe_buf(&rich.text);
	return check_text("message", c->text, QUIPU_TEXT_MAX, error);
}

static int check_options(uint64_t to, const struct quipu_draft *draft, struct quipu_error *error)
{
	if (!to)
		return reject(error, "the conversation ID is 0");
	if (draft->ttl_s > TTL_MAX_S)
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot send: the TTL is %u seconds, the limit is %d (30 days)",
				    draft->ttl_s, TTL_MAX_S);
	return QUIPU_OK;
}

/* Loads the message that a call refers to, which a user has composed or which is unreadable. On
 * success the caller releases *current. */
static int load_target(struct quipu *q, const char *action, uint64_t id, struct msgrow *row,
		       struct current *current, struct quipu_error *error)
{
	if (msgrow_get(q, id, row) && msgrow_is_chat(row) &&
	    (message_kind(row->kind).composed || !message_kind(row->kind).has_content)) {
		current_load(q, row, current);
		if (!current->deleted_by)
			return QUIPU_OK;
		current_release(current);
	}
	return runtime_fail(error, QUIPU_ERR_NOT_FOUND, "not-found",
			    "cannot %s message %" PRIu64 ": no such message", action, id);
}

static void set_reference(struct content *c, const struct msgrow *target)
{
	c->ref.sender = target->author;
	memcpy(c->ref.mid, target->mid, sizeof c->ref.mid);
}

static int set_reply(struct quipu *q, uint64_t to, uint64_t id, struct content *c,
		     struct quipu_error *error)
{
	struct current current;
	struct msgrow target;

	if (load_target(q, "reply to", id, &target, &current, error))
		return QUIPU_ERR_NOT_FOUND;
	current_release(&current);
	if (target.conversation != to)
		return runtime_fail(error, QUIPU_ERR_NOT_FOUND, "not-found",
				    "cannot reply to message %" PRIu64
				    ": no such message in this conversation",
				    id);
	if (c->kind == CONTENT_TEXT)
		c->kind = CONTENT_REPLY;
	set_reference(c, &target);
	return QUIPU_OK;
}

/* The server sees message IDs, so it must not be able to compute one from a guessed key. */
static void derive_mid(struct quipu *q, uint64_t to, const char *key, uint8_t mid[CONTENT_MID_LEN])
{
	uint8_t secret[PRIM_KEY], conversation[8];
	const struct hash_part parts[] = { { conversation, sizeof conversation },
					   { key, strlen(key) } };

	put_be64(conversation, to);
	vault_derive(q->vault, "quipu/1 message-id", secret, sizeof secret);
	prim_mac(mid, secret, parts, 2);
	prim_wipe(secret, sizeof secret);
}

/* Derives the message ID from the idempotency key, if there is one, and looks for a duplicate. */
static int set_mid(struct quipu *q, uint64_t to, const char *key, struct content *c,
		   struct quipu_sent *sent, struct quipu_error *error)
{
	struct msgrow row;

	if (!key) {
		rand_fill(q->rand, c->mid, sizeof c->mid);
		return QUIPU_OK;
	}
	derive_mid(q, to, key, c->mid);
	if (!msgrow_find(q, q->account, c->mid, &row))
		return QUIPU_OK;
	/* The message was cancelled, or deleted after its rejection. */
	if ((row.lane == LANE_HIDDEN || row.flags & ROW_CANCELLED) && row.flags & ROW_REJECTED) {
		if (!msgrow_never_left(&row))
			return runtime_fail(
				error, QUIPU_ERR_EXISTS, PROBLEM_OUTCOME_UNKNOWN,
				"cannot send: the message with this idempotency key was "
				"deleted, but may have arrived; use another key");
		msgrow_delete(q, &row);
		return QUIPU_OK;
	}
	if (row.flags & ROW_CANCELLED && msgrow_is_pending(&row))
		return runtime_fail(
			error, QUIPU_ERR_BUSY, "pending",
			"cannot send: the message with this idempotency key was cancelled, "
			"but the server has not confirmed that");
	*sent = (struct quipu_sent){ .id = row.id, .duplicate = true };
	return QUIPU_OK;
}

/* Completes content whose kind and own fields are set. */
static int apply_draft(struct quipu *q, uint64_t to, const struct quipu_draft *draft,
		       bool may_be_empty, struct content *c, struct buf *storage,
		       struct quipu_sent *sent, struct quipu_error *error)
{
	int rv;

	/* The timer that the user saw applies, however long the message then waits. */
	c->timer_s = draft->ttl_s ? draft->ttl_s : conversation_timer_s(q, to);
	if (check_options(to, draft, error) || set_text(draft, may_be_empty, c, storage, error))
		return QUIPU_ERR_INVALID;
	rv = set_mid(q, to, draft->idempotency_key, c, sent, error);
	if (rv || sent->duplicate || !draft->reply_to)
		return rv;
	return set_reply(q, to, draft->reply_to, c, error);
}

int timeline_compose(struct quipu *q, uint64_t to, const struct quipu_draft *draft, bool has_files,
		     struct content *c, struct buf *storage, struct quipu_sent *sent,
		     struct quipu_error *error)
{
	bool once = draft->flags & QUIPU_SEND_VIEW_ONCE;

	*c = (struct content){ .kind = once ? CONTENT_VIEW_ONCE : CONTENT_TEXT };
	*sent = (struct quipu_sent){ 0 };
	if (once && (!has_files || (draft->text && *draft->text)))
		return reject(error, "a view-once message has one file and no text");
	if (once && to == q->account)
		return reject(error, "a note to self cannot be a view-once message");
	return apply_draft(q, to, draft, has_files, c, storage, sent, error);
}

/* ---- Queuing ----------------------------------------------------------------------------- */

static int enter(struct quipu *q, struct quipu_error *error)
{
	int rv = expiry_enter(q, RUNTIME_ACCOUNT | RUNTIME_ACTIVE, error);

	if (!rv)
		db_write(q->db);
	return rv;
}

static int leave(struct quipu *q, int rv, struct quipu_sent result, struct quipu_sent *sent,
		 struct quipu_error *error)
{
	rv = runtime_leave(q, rv, error);
	if (!rv && sent)
		*sent = result;
	return rv;
}

int quipu_send(struct quipu *q, uint64_t conversation, const struct quipu_draft *draft,
	       struct quipu_sent *sent, struct quipu_error *error)
{
	struct buf storage = BUF_INIT;
	struct quipu_sent result;
	struct content c;
	int rv = enter(q, error);

	if (rv)
		return rv;
	rv = timeline_compose(q, conversation, draft, false, &c, &storage, &result, error);
	if (!rv && !result.duplicate)
		rv = queue_content(q, conversation, &c, draft->ttl_s, &result.id, error);
	prim_wipe_buf(&storage);
	return leave(q, rv, result, sent, error);
}

/* Sends one of the kinds of quipu_kinds.h, whose texts have no ranges. */
static int send_kind(struct quipu *q, uint64_t to, const struct quipu_draft *draft,
		     struct content *c, struct quipu_sent *sent, struct quipu_error *error)
{
	struct quipu_draft plain = *draft;
	struct quipu_sent result = { 0 };
	int rv = enter(q, error);

	if (rv)
		return rv;
	plain.n_ranges = plain.flags = 0;
	rv = apply_draft(q, to, &plain, c->kind == CONTENT_LOCATION, c, NULL, &result, error);
	if (!rv && !result.duplicate)
		rv = queue_content(q, to, c, draft->ttl_s, &result.id, error);
	return leave(q, rv, result, sent, error);
}

int quipu_send_poll(struct quipu *q, uint64_t conversation, const struct quipu_draft *draft,
		    const char *const *options, size_t n, bool multiple, struct quipu_sent *sent,
		    struct quipu_error *error)
{
	struct content c = { .kind = CONTENT_POLL, .flags = multiple ? CONTENT_MULTIPLE : 0 };
	struct buf lines = BUF_INIT;
	int rv = QUIPU_OK;

	if (n < 2 || n > QUIPU_OPTIONS_MAX)
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot send: the poll has %zu options, and needs 2 to %d", n,
				    QUIPU_OPTIONS_MAX);
	buf_reserve(&lines,
		    n * (QUIPU_OPTION_MAX + 1) + 1); /* growing would leave unwiped copies */
	for (size_t i = 0; i < n && !rv; i++) {
		rv = strchr(options[i], '\n') ?
			     reject(error, "an option has several lines") :
			     check_text("option", bytes_text(options[i]), QUIPU_OPTION_MAX, error);
		if (!rv)
			buf_printf(&lines, "%s\n", options[i]);
	}
	c.options = buf_bytes(&lines);
	if (!rv)
		rv = send_kind(q, conversation, draft, &c, sent, error);
	prim_wipe_buf(&lines);
	return rv;
}

static uint32_t to_position_units(double degrees)
{
	return (uint32_t)(degrees * (double)CONTENT_UNITS_PER_DEGREE + 0.5);
}

int quipu_send_location(struct quipu *q, uint64_t conversation, const struct quipu_draft *draft,
			const struct quipu_location *location, struct quipu_sent *sent,
			struct quipu_error *error)
{
	double north = location->latitude + 90, east = location->longitude + 180;
	struct content c = { .kind = CONTENT_LOCATION, .position.present = true };

	if (!(north >= 0 && north <= 180 && east >= 0 && east <= 360)) /* also rejects NaN */
		return reject(error,
			      "the latitude must be from -90 to 90 degrees, and the longitude "
			      "from -180 to 180");
	c.position.latitude = to_position_units(north);
	c.position.longitude = to_position_units(east);
	c.position.accuracy_m = location->accuracy_m;
	return send_kind(q, conversation, draft, &c, sent, error);
}

int quipu_send_card(struct quipu *q, uint64_t conversation, const struct quipu_draft *draft,
		    const char *number, struct quipu_sent *sent, struct quipu_error *error)
{
	struct content c = { .kind = CONTENT_CARD };
	char e164[QUIPU_NUMBER_SIZE];
	int rv = quipu_complete_number(q, number, e164, error);

	if (rv)
		return rv;
	c.phone = strtoull(e164 + 1, NULL, 10);
	return send_kind(q, conversation, draft, &c, sent, error);
}

int quipu_set_timer(struct quipu *q, uint64_t account, uint32_t seconds, struct quipu_sent *sent,
		    struct quipu_error *error)
{
	struct content c = { .kind = CONTENT_TIMER, .timer_s = seconds };
	struct quipu_sent result = { 0 };
	struct summary s;
	int rv;

	if (!account || is_group_id(account))
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot set the timer: %016" PRIx64 " is not an account",
				    account);
	rv = enter(q, error);
	if (rv)
		return rv;
	rv = queue_content(q, account, &c, 0, &result.id, error);
	summary_get(q, account, &s);
	s.timer_row = result.id;
	summary_put(q, &s);
	return leave(q, rv, result, sent, error);
}

uint64_t timeline_find_own(struct quipu *q, uint64_t conversation, const uint8_t mid[16])
{
	struct msgrow row;

	return msgrow_find(q, q->account, mid, &row) && row.conversation == conversation ? row.id :
											   0;
}

/* ---- Messages that refer to another ------------------------------------------------------ */

/* The state of one of the calls below, between begin_action() and end_action(). */
struct action {
	const char *verb;
	struct msgrow target;
	struct current current;
	struct content content;
	uint32_t ttl_s;
	struct quipu_sent sent;
};

static int begin_action(struct quipu *q, struct action *a, const char *verb, uint64_t message,
			struct quipu_error *error)
{
	int rv = enter(q, error);

	if (rv)
		return rv;
	memset(a, 0, sizeof *a);
	a->verb = verb;
	rv = load_target(q, verb, message, &a->target, &a->current, error);
	return rv ? runtime_leave(q, rv, error) : QUIPU_OK;
}

/* Queues the content unless `rv` is an error or the message is a duplicate. */
static int end_action(struct quipu *q, struct action *a, int rv, uint64_t to,
		      struct quipu_sent *sent, struct quipu_error *error)
{
	if (!rv && !a->sent.duplicate)
		rv = queue_content(q, to, &a->content, a->ttl_s, &a->sent.id, error);
	current_release(&a->current);
	prim_wipe(&a->content, sizeof a->content);
	return leave(q, rv, a->sent, sent, error);
}

static int deny(const struct action *a, const char *cause, struct quipu_error *error)
{
	return runtime_fail(error, QUIPU_ERR_DENIED, "denied", "cannot %s the message: %s", a->verb,
			    cause);
}

static int begin_control(struct action *a, enum content_kind kind, struct quipu_error *error)
{
	if (msgrow_never_left(&a->target))
		return deny(a, "it was not sent", error);
	if (!a->target.conversation || (kind != CONTENT_DELETE && !a->current.readable))
		return deny(a, "it is unreadable", error);
	if (kind == CONTENT_EDIT && a->target.kind != QUIPU_MESSAGE_TEXT)
		return deny(a, "it is not a text message", error);
	a->content.kind = kind;
	set_reference(&a->content, &a->target);
	return QUIPU_OK;
}

int quipu_forward(struct quipu *q, uint64_t message, uint64_t conversation, struct quipu_sent *sent,
		  struct quipu_error *error)
{
	struct action a;
	const struct content *source = &a.current.content;
	int rv = begin_action(q, &a, "forward", message, error);
	bool is_retry;

	if (rv)
		return rv;
	is_retry = a.target.flags & ROW_REJECTED && a.target.conversation == conversation;
	if (!a.current.readable)
		rv = deny(&a, "it is unreadable", error);
	else if (a.target.kind == QUIPU_MESSAGE_VIEW_ONCE)
		rv = deny(&a, "it may be viewed only once", error);
	else if (!is_retry && !content_is_forwardable(source->kind))
		rv = deny(&a, "it belongs to its conversation", error);
	else if (a.target.flags & ROW_NOT_UPLOADED)
		rv = deny(&a, "its upload has failed; attach the files again", error);
	else if (!conversation)
		rv = reject(error, "the conversation ID is 0");
	else
		rv = check_text("message", source->text, QUIPU_TEXT_MAX, error);
	a.content = *source;
	memset(a.content.mid, 0, sizeof a.content.mid);
	a.content.timer_s = is_retry ? a.target.timer_s : 0;
	if (is_retry) {
		a.ttl_s = a.target.flags & ROW_TTL ? a.target.timer_s : 0;
	} else {
		a.content.kind = source->kind == CONTENT_REPLY ? CONTENT_TEXT : source->kind;
		a.content.ref.sender = 0;
		a.content.forwarded += source->forwarded < UINT32_MAX;
	}
	if (!a.content.timer_s)
		a.content.timer_s = conversation_timer_s(q, conversation);
	return end_action(q, &a, rv, conversation, sent, error);
}

int quipu_edit(struct quipu *q, uint64_t message, const struct quipu_draft *draft,
	       struct quipu_sent *sent, struct quipu_error *error)
{
	struct buf storage = BUF_INIT;
	struct action a;
	int rv = begin_action(q, &a, "edit", message, error);

	if (rv)
		return rv;
	if (a.target.author != q->account)
		rv = deny(&a, "only its author can", error);
	else if (!msgrow_is_pending(&a.target) &&
		 runtime_server_time_ms(q) >= a.target.time_ms + EDIT_WINDOW_MS &&
		 msgrow_is_older_than(q, &a.target, EDIT_WINDOW_MS))
		rv = deny(&a, "the limit is 24 hours after sending", error);
	else
		rv = begin_control(&a, CONTENT_EDIT, error);
	if (!rv)
		rv = set_text(draft, a.target.attachment != 0, &a.content, &storage, error);
	if (!rv)
		rv = set_mid(q, a.target.conversation, draft->idempotency_key, &a.content, &a.sent,
			     error);
	rv = end_action(q, &a, rv, a.target.conversation, sent, error);
	prim_wipe_buf(&storage);
	return rv;
}

static struct quipu_draft *new_edit_draft(const struct content *c)
{
	struct quipu_draft *draft = result_new(sizeof *draft);
	struct rich_text rich;
	struct ranges ranges;

	ranges_decode(&ranges, c);
	rich_text_init(&rich, c->text, ranges.items, ranges.n);
	draft->flags = markup_write(&rich) ? QUIPU_SEND_MARKUP : 0;
	draft->text = result_copy(draft, rich.text.data, rich.text.len);
	draft->text_size = rich.text.len;
	draft->ranges = message_copy_ranges(draft, &rich.ranges, &draft->n_ranges);
	prim_wipe_buf(&rich.text);
	return draft;
}

int quipu_get_edit_draft(struct quipu *q, uint64_t message, struct quipu_draft **draft,
			 struct quipu_error *error)
{
	struct current current = { 0 };
	struct msgrow row;
	int rv = expiry_enter(q, RUNTIME_ACCOUNT, error);

	*draft = NULL;
	if (rv)
		return rv;
	rv = load_target(q, "edit", message, &row, &current, error);
	if (rv)
		return runtime_leave(q, rv, error);
	rv = runtime_leave(q, rv, error);
	if (!rv)
		*draft = new_edit_draft(&current.content);
	current_release(&current);
	return rv;
}

int quipu_react(struct quipu *q, uint64_t message, const char *emoji, struct quipu_sent *sent,
		struct quipu_error *error)
{
	struct action a;
	int rv = begin_action(q, &a, "react to", message, error);

	if (rv)
		return rv;
	a.content.text = bytes_text(emoji ? emoji : "");
	rv = begin_control(&a, CONTENT_REACTION, error);
	if (!rv)
		rv = check_text("reaction", a.content.text, QUIPU_REACTION_MAX, error);
	return end_action(q, &a, rv, a.target.conversation, sent, error);
}

int quipu_pin_message(struct quipu *q, uint64_t message, bool on, struct quipu_sent *sent,
		      struct quipu_error *error)
{
	struct action a;
	int rv = begin_action(q, &a, on ? "pin" : "unpin", message, error);

	if (rv)
		return rv;
	if (marks_may_pin(q, a.target.conversation))
		rv = begin_control(&a, on ? CONTENT_PIN : CONTENT_UNPIN, error);
	else
		rv = deny(&a, "only the admins of this group can", error);
	return end_action(q, &a, rv, a.target.conversation, sent, error);
}

static int begin_poll_control(struct quipu *q, struct action *a, enum content_kind kind,
			      struct quipu_error *error)
{
	if (a->target.kind != QUIPU_MESSAGE_POLL)
		return deny(a, "it is not a poll", error);
	if (polls_closing(q, &a->target))
		return deny(a, "the poll is closed", error);
	return begin_control(a, kind, error);
}

int quipu_vote(struct quipu *q, uint64_t message, uint32_t choices, struct quipu_sent *sent,
	       struct quipu_error *error)
{
	struct action a;
	int rv = begin_action(q, &a, "vote on", message, error);

	if (rv)
		return rv;
	rv = begin_poll_control(q, &a, CONTENT_VOTE, error);
	if (!rv && !polls_allows(&a.current.content, choices))
		rv = runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				  "cannot vote: the poll lacks such an option, or allows only one");
	a.content.choices = choices;
	return end_action(q, &a, rv, a.target.conversation, sent, error);
}

int quipu_close_poll(struct quipu *q, uint64_t message, struct quipu_sent *sent,
		     struct quipu_error *error)
{
	struct action a;
	int rv = begin_action(q, &a, "close", message, error);

	if (rv)
		return rv;
	rv = a.target.author == q->account ? begin_poll_control(q, &a, CONTENT_POLL_CLOSE, error) :
					     deny(&a, "only its author can", error);
	return end_action(q, &a, rv, a.target.conversation, sent, error);
}

static bool is_admin(struct quipu *q, uint64_t conversation)
{
	const struct groupstate *s = is_group_id(conversation) ?
					     runtime_group_state(q, conversation) :
					     NULL;

	return s && groupstate_role(s, q->account) >= GROUP_ROLE_ADMIN;
}

int quipu_delete(struct quipu *q, uint64_t message, struct quipu_sent *sent,
		 struct quipu_error *error)
{
	struct action a;
	int rv = begin_action(q, &a, "delete", message, error);

	if (rv)
		return rv;
	/* Cancelling is denied if another process has settled the message meanwhile. */
	if (cancel_applies(q, message) &&
	    (rv = quipu_cancel_message(q, message, error)) != QUIPU_ERR_DENIED) {
		current_release(&a.current);
		return leave(q, rv, (struct quipu_sent){ .id = message }, sent, error);
	}
	if (a.target.author != q->account && !is_admin(q, a.target.conversation))
		rv = deny(&a, "only its author or a group admin can", error);
	else
		rv = begin_control(&a, CONTENT_DELETE, error);
	return end_action(q, &a, rv, a.target.conversation, sent, error);
}
