/* Tests which requests to send a message again are answered. The system simulator covers the whole
 * exchange. */
#include "base/proto/message_class.h"
#include "client/api/modules.h"
#include "client/sessions/group_table.h"
#include "client/sessions/key_log.h"
#include "client/sessions/peers.h"
#include "client/timeline/exchange/group_changes.h"
#include "client/timeline/exchange/queue.h"
#include "client/timeline/exchange/receipts.h"
#include "client/timeline/model/rows.h"
#include "tests/lib/group_signer.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define TABLE "client/sessions/key_log.tbl"
#include "base/codec/schema_declare.inc"

enum { ME = RUNTIME_FIXTURE_ACCOUNT, BOB = 0x200, EVE = 0x1000, MIB = 1 << 20 };
#define YEAR_MS (365 * 86400000ll)
#define GROUP (1ull << 63 | 7)

static struct runtime_fixture f;

static void report(struct sessions_event ev)
{
	AZ(runtime_enter(f.q, 0, NULL));
	timeline_module.on_sessions(f.q, &ev);
	AZ(runtime_leave(f.q, 0, NULL));
	runtime_fixture_advance(&f, 0);
}

static void report_change(enum sessions_event_type type, enum groupchange_action action,
			  uint64_t target)
{
	struct groupstate *s = &groups_find_or_add(f.q->sessions, GROUP)->state;
	struct groupchange c;

	peers_find_or_add(f.q->sessions, target)->list = group_signer_list(target);
	peers_find(f.q->sessions, target)->has_list = true;
	groupstate_init_change(s, &c, action, ME, 1);
	c.group = GROUP;
	if (action != GROUPCHANGE_LEAVE)
		c.targets[c.n++] = target;
	group_signer_sign(&c, NULL);
	assert_int_equal(groupstate_apply(s, &c), GROUP_ACCEPTED);
	report((struct sessions_event){ .type = type, .account = GROUP, .change = &c });
}

static void change_group(enum groupchange_action action, uint64_t target)
{
	report_change(SESSIONS_EV_GROUP_CHANGE, action, target);
}

static int setup(void **state)
{
	(void)state;
	runtime_fixture_init(&f, 1);
	runtime_fixture_go_live(&f);
	change_group(GROUPCHANGE_CREATE, EVE);
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	runtime_fixture_release(&f);
	return 0;
}

static uint64_t sent(uint64_t to, const char *text)
{
	uint64_t id = runtime_fixture_send(&f, to, text);

	runtime_fixture_settle(&f, id, NULL);
	return id;
}

static struct msgrow row_of(uint64_t id)
{
	struct msgrow row;

	assert_true(msgrow_get(f.q, id, &row));
	return row;
}

/* Returns true if an answer has entered the outbox. */
static bool request_by(uint64_t from, uint32_t device, uint64_t id)
{
	struct client_record r = runtime_fixture_record(&f, from, from);
	size_t backlog = delivery_backlog(f.q->engine, from);
	const struct msgrow row = row_of(id);

	r.device = device;
	r.flags = CLIENT_RECORD_REQUEST;
	runtime_fixture_deliver(&f, r,
				&(struct content){ .kind = CONTENT_RETRY,
						   .reason = CONTENT_UNDECRYPTABLE,
						   .messages = bytes_of(row.mid, sizeof row.mid) });
	runtime_fixture_advance(&f, 0);
	return delivery_backlog(f.q->engine, from) > backlog;
}

static bool request(uint64_t from, uint64_t id)
{
	return request_by(from, 2, id);
}

/* Gives Eve the devices 1, 2 and so on, with one character of `keys` as each identity key. */
static void list_devices(const char *keys)
{
	struct sessions_peer *peer = peers_find_or_add(f.q->sessions, EVE);
	struct devlist *l = &peer->list;

	peer->has_list = true;
	for (l->n = 0; keys[l->n]; l->n++)
		l->devices[l->n] = (struct devlist_device){ .device = l->n + 1,
							    .identity = { (uint8_t)keys[l->n] } };
}

static void confirm(uint32_t device, uint64_t id)
{
	struct client_record r = runtime_fixture_record(&f, EVE, EVE);
	const struct msgrow row = row_of(id);

	r.device = device;
	runtime_fixture_deliver(&f, r,
				&(struct content){ .kind = CONTENT_DELIVERED,
						   .messages = bytes_of(row.mid, sizeof row.mid) });
}

static uint64_t answer_entry(uint64_t id)
{
	return db_scalar(f.db, "SELECT entry FROM resend_answers WHERE message = ?", "i", id);
}

/* Asks as the session manager does when it encrypts the queued answer. */
static bool can_read_answer(uint32_t device, uint64_t id)
{
	const struct sessions_config *cfg = &f.q->sessions->cfg;
	const struct client_entry entry = { .to = EVE, .automatic = true, .id = answer_entry(id) };

	return !cfg->withholds(cfg->arg, &entry, device);
}

static void device_that_has_confirmed_a_message_cannot_get_it_again(void **state)
{
	const uint64_t ids[] = { sent(EVE, "direct"), sent(GROUP, "group") };

	(void)state;
	list_devices("ab");
	for (const uint64_t *id = ids; id < ids + 2; id++) {
		confirm(1, *id);
		assert_false(request_by(EVE, 1, *id));
		assert_true(request_by(EVE, 2, *id));
		assert_true(!can_read_answer(1, *id) && can_read_answer(2, *id));
		confirm(2, *id);
		assert_false(can_read_answer(1, *id) || can_read_answer(2, *id));
	}
	assert_false(db_scalar(f.db, "SELECT 1 FROM unconfirmed_devices", ""));
}

static void linking_a_device_gives_no_access_to_confirmed_messages(void **state)
{
	uint64_t id = sent(EVE, "text");

	(void)state;
	list_devices("ab");
	confirm(1, id);
	list_devices("axy");
	confirm(1, id);
	assert_false(request_by(EVE, 2, id) || request_by(EVE, 3, id));
}

static void receipt_counts_while_its_message_is_being_cancelled(void **state)
{
	struct client_settled ack = { .to = EVE, .outcome = CLIENT_ACKED, .lamport = 5, .id = 77 };
	uint64_t id = runtime_fixture_send(&f, EVE, "text");
	struct msgrow deletion;

	(void)state;
	list_devices("ab");
	runtime_fixture_advance(&f, 0);
	/* With an unknown entry ID the engine settles nothing, as for a transmitted message. */
	db_exec(f.db, "UPDATE messages SET seq = 77 WHERE id = ?", "i", id);
	assert_int_equal(quipu_cancel_message(f.q, id, NULL), 0);
	confirm(1, id);
	memcpy(ack.mid, row_of(id).mid, sizeof ack.mid);
	runtime_fixture_engine_event(
		&f, &(struct delivery_event){ .type = DELIVERY_EV_SETTLED, .settled = &ack });
	assert_true(msgrow_next_task(f.q, TASK_QUEUED, &deletion));
	runtime_fixture_settle(&f, deletion.id, "unanswered");
	assert_false(request_by(EVE, 1, id));
	assert_true(request_by(EVE, 2, id));
}

static void receipt_without_an_acknowledgement_keeps_a_message_from_later_devices(void **state)
{
	uint64_t id = runtime_fixture_send(&f, EVE, "text");
	struct client_entry entry = { .to = EVE, .cls = CLASS_MESSAGE };

	(void)state;
	memcpy(entry.mid, row_of(id).mid, sizeof entry.mid);
	list_devices("ab");
	assert_false(timeline_module.withholds(f.q, &entry, 1));
	confirm(1, id);
	list_devices("abc");
	assert_false(timeline_module.withholds(f.q, &entry, 2));
	assert_true(timeline_module.withholds(f.q, &entry, 3));
}

static void receipt_of_one_member_does_not_affect_another(void **state)
{
	uint64_t id;

	(void)state;
	change_group(GROUPCHANGE_ADD, BOB);
	id = sent(GROUP, "text");
	confirm(2, id);
	assert_true(request(BOB, id));
}

static void opened_view_once_message_is_not_resent(void **state)
{
	struct content c = { .kind = CONTENT_VIEW_ONCE, .attachments_n = 1 };
	struct content opened = { .kind = CONTENT_OPENED, .ref.sender = ME };
	uint64_t id;

	(void)state;
	change_group(GROUPCHANGE_ADD, BOB);
	c.attachments[0].type = bytes_text("image/png");
	AZ(runtime_enter(f.q, 0, NULL));
	AZ(timeline_queue(f.q, GROUP, &c, 0, &id, NULL));
	AZ(runtime_leave(f.q, 0, NULL));
	runtime_fixture_settle(&f, id, NULL);
	memcpy(opened.ref.mid, c.mid, sizeof c.mid);
	runtime_fixture_deliver(&f, runtime_fixture_record(&f, EVE, GROUP), &opened);
	assert_false(request(EVE, id));
	assert_true(request(BOB, id));
}

static void own_device_gets_a_view_once_message_whose_key_is_erased(void **state)
{
	struct content c = { .kind = CONTENT_VIEW_ONCE, .attachments_n = 1 };
	struct content opened = { .kind = CONTENT_OPENED, .ref.sender = ME };
	struct msgrow row;
	uint64_t id;

	(void)state;
	c.attachments[0].type = bytes_text("image/png");
	AZ(runtime_enter(f.q, 0, NULL));
	AZ(timeline_queue(f.q, BOB, &c, 0, &id, NULL));
	AZ(runtime_leave(f.q, 0, NULL));
	runtime_fixture_settle(&f, id, NULL);
	memcpy(opened.ref.mid, c.mid, sizeof c.mid);
	runtime_fixture_deliver(&f, runtime_fixture_record(&f, BOB, BOB), &opened);
	row = row_of(id);
	assert_true(msgrow_is_spent(&row));
	assert_false(request(BOB, id));
	assert_true(request(ME, id));
}

static void message_id_depends_on_a_secret_of_the_device(void **state)
{
	const struct quipu_draft draft = { .text = "text", .idempotency_key = "invoice-17" };
	struct quipu_sent result;
	struct msgrow rows[2];

	(void)state;
	for (unsigned i = 0; i < 2; i++) {
		runtime_fixture_release(&f);
		runtime_fixture_init(&f, 2 + i);
		AZ(quipu_send(f.q, BOB, &draft, &result, NULL));
		rows[i] = row_of(result.id);
	}
	assert_memory_not_equal(rows[0].mid, rows[1].mid, CONTENT_MID_LEN);
}

static void new_identity_gets_only_the_messages_that_were_still_pending(void **state)
{
	uint64_t old = sent(BOB, "old"), pending = runtime_fixture_send(&f, BOB, "pending");

	(void)state;
	report((struct sessions_event){ .type = SESSIONS_EV_IDENTITY, .account = BOB });
	runtime_fixture_settle(&f, pending, NULL);
	assert_false(request(BOB, old));
	assert_true(request(BOB, pending));
	assert_false(request(EVE, pending));
}

static void text_without_a_receipt_is_unconfirmed_once_the_identity_changes(void **state)
{
	uint64_t confirmed = sent(EVE, "a"), lost = sent(EVE, "b"), other = sent(BOB, "c");

	(void)state;
	list_devices("a");
	confirm(1, confirmed);
	report((struct sessions_event){ .type = SESSIONS_EV_IDENTITY, .account = EVE });
	assert_string_equal(row_of(lost).problem, "unconfirmed");
	assert_string_equal(row_of(confirmed).problem, "");
	assert_string_equal(row_of(other).problem, "");
}

static void account_that_has_only_asked_to_join_owes_no_receipt(void **state)
{
	struct groupstate *s = &groups_find_or_add(f.q->sessions, GROUP)->state;
	struct msgrow row = row_of(sent(GROUP, "text"));

	(void)state;
	AZ(runtime_enter(f.q, 0, NULL));
	s->waiting[1] = 1; /* Eve */
	receipts_mark_unconfirmed(f.q, &row);
	assert_string_equal(row.problem, "");
	s->waiting[1] = 0;
	receipts_mark_unconfirmed(f.q, &row);
	assert_string_equal(row.problem, "unconfirmed");
	AZ(runtime_leave(f.q, 0, NULL));
}

static void new_member_gets_only_the_messages_that_were_still_pending(void **state)
{
	uint64_t old = sent(GROUP, "old"), pending = runtime_fixture_send(&f, GROUP, "pending");

	(void)state;
	change_group(GROUPCHANGE_ADD, BOB);
	runtime_fixture_settle(&f, pending, NULL);
	assert_false(request(BOB, old));
	assert_true(request(BOB, pending));
	assert_true(request(EVE, old));
}

static void member_that_joined_during_an_absence_gets_no_earlier_message(void **state)
{
	uint64_t old = sent(GROUP, "old");

	(void)state;
	report_change(SESSIONS_EV_UNSEEN_CHANGE, GROUPCHANGE_ADD, BOB);
	assert_false(request(BOB, old));
}

static void waiting_answer_is_cancelled_by_a_deletion_or_a_removal(void **state)
{
	uint64_t a = sent(GROUP, "a"), b = sent(GROUP, "b"), c = sent(GROUP, "c");
	struct quipu_sent deletion;

	(void)state;
	assert_true(request(EVE, a) && request(EVE, b) && request(EVE, c));
	AZ(quipu_delete_locally(f.q, a, NULL));
	runtime_fixture_advance(&f, 0);
	assert_int_equal(delivery_backlog(f.q->engine, EVE), 2);
	AZ(quipu_delete(f.q, b, &deletion, NULL));
	runtime_fixture_advance(&f, 0);
	assert_int_equal(delivery_backlog(f.q->engine, EVE), 1);
	change_group(GROUPCHANGE_REMOVE, EVE);
	assert_int_equal(delivery_backlog(f.q->engine, EVE), 0);
}

static void greedy_members_leave_a_share_of_the_budget_for_others(void **state)
{
	static char text[QUIPU_TEXT_MAX + 1];
	uint64_t id, total = 0;

	(void)state;
	for (uint64_t i = 1; i < 10; i++)
		change_group(GROUPCHANGE_ADD, EVE + i);
	change_group(GROUPCHANGE_ADD, BOB);
	id = sent(GROUP, memset(text, 'x', QUIPU_TEXT_MAX));
	for (uint64_t i = 0; i < 10; i++) {
		uint64_t bytes = 0;

		for (; bytes <= 8 * MIB && request(EVE + i, id); bytes += QUIPU_TEXT_MAX)
			delivery_cancel_automatic(f.q->engine, EVE + i);
		assert_in_range(bytes, 1, 8 * MIB);
		total += bytes;
	}
	assert_in_range(total, 15 * MIB, 18 * MIB);
	assert_string_equal(row_of(id).problem, "not-resent");
	assert_true(request(BOB, id));
}

static void request_for_the_message_of_a_removed_device_is_shown_to_the_user(void **state)
{
	struct content copy = { .kind = CONTENT_TEXT,
				.conversation = BOB,
				.text = bytes_text("x") };
	struct msgrow row;

	(void)state;
	runtime_fixture_deliver(&f, runtime_fixture_record(&f, ME, ME), &copy);
	assert_true(msgrow_find(f.q, ME, copy.mid, &row));
	assert_false(request(EVE, row.id));
	assert_string_equal(row_of(row.id).problem, "");
	assert_false(request(BOB, row.id));
	assert_string_equal(row_of(row.id).problem, "not-resent");
}

/* Returns the problem of a message after its answer to Eve has had this outcome. */
static const char *settle_answer(uint64_t id, enum client_outcome outcome)
{
	struct client_settled d = { .id = answer_entry(id), .to = EVE, .outcome = outcome };
	static struct msgrow row;

	d.problem = outcome == CLIENT_ACKED ? NULL : "no-keys";
	runtime_fixture_engine_event(
		&f, &(struct delivery_event){ .type = DELIVERY_EV_SETTLED, .settled = &d });
	row = row_of(id);
	return row.problem;
}

static void rejected_answer_marks_its_message_as_not_resent(void **state)
{
	uint64_t a = sent(EVE, "a"), b = sent(EVE, "b"), confirmed = sent(EVE, "c");

	(void)state;
	list_devices("ab");
	assert_true(request(EVE, a) && request(EVE, b) && request(EVE, confirmed));
	confirm(1, confirmed);
	confirm(2, confirmed);
	assert_string_equal(settle_answer(a, CLIENT_REJECTED), "not-resent");
	assert_string_equal(settle_answer(b, CLIENT_ACKED), "");
	assert_string_equal(settle_answer(confirmed, CLIENT_REJECTED), "");
}

/* Returns the row of a deletion that a device of this account has sent to the group. */
static uint64_t delete_from_removed_device(const struct msgrow *target)
{
	struct content deletion = { .kind = CONTENT_DELETE,
				    .conversation = GROUP,
				    .ref.sender = ME };
	struct msgrow row;

	memcpy(deletion.ref.mid, target->mid, sizeof deletion.ref.mid);
	runtime_fixture_deliver(&f, runtime_fixture_record(&f, ME, GROUP), &deletion);
	assert_true(msgrow_find(f.q, ME, deletion.mid, &row));
	return row.id;
}

static void keep_content(void *plain, const struct client_entry *e)
{
	if (e->to == EVE && e->cls == CLASS_GROUP_KEY) {
		buf_clear(plain);
		AZ(sessions_decrypt_stored(f.q->sessions->cfg.vault, e->mid, e->body.data,
					   e->body.len, plain));
	}
}

static void message_deleted_by_a_removed_device_gets_a_deletion_answer(void **state)
{
	const struct msgrow message = row_of(sent(GROUP, "x"));
	struct client_store *store = f.q->sessions->cfg.store;
	struct content answer, resent;
	struct buf plain = BUF_INIT;
	struct client_meta meta;
	uint64_t deletion;

	(void)state;
	change_group(GROUPCHANGE_ADD, BOB);
	list_devices("ab");
	confirm(1, message.id);
	deletion = delete_from_removed_device(&message);
	assert_false(request(BOB, message.id));
	/* The deletion itself would also erase the copies that were decrypted. */
	assert_false(request(EVE, deletion));
	assert_string_equal(row_of(deletion).problem, "not-resent");
	assert_true(request(EVE, message.id));
	AZ(store->ops->load(store, &meta, keep_content, &plain, NULL));
	AZ(content_decode(&answer, plain.data, plain.len, NULL));
	AZ(content_decode(&resent, answer.data.data, answer.data.len, NULL));
	assert_int_equal(resent.kind, CONTENT_DELETE);
	assert_memory_equal(answer.ref.mid, message.mid, sizeof message.mid);
	assert_memory_equal(resent.mid, message.mid, sizeof message.mid);
	assert_memory_equal(resent.ref.mid, message.mid, sizeof message.mid);
	buf_release(&plain);
}

static void deletion_answer_goes_only_to_devices_that_may_lack_the_message(void **state)
{
	const struct msgrow message = row_of(sent(GROUP, "x"));
	uint64_t deletion;

	(void)state;
	list_devices("abc");
	confirm(1, message.id);
	deletion = delete_from_removed_device(&message);
	list_devices("abcd");
	assert_false(request_by(EVE, 1, message.id) || request_by(EVE, 4, message.id));
	assert_true(request_by(EVE, 2, message.id));
	assert_true(can_read_answer(2, deletion) && can_read_answer(3, deletion));
	confirm(3, message.id);
	assert_false(can_read_answer(1, deletion) || can_read_answer(3, deletion) ||
		     can_read_answer(4, deletion));
	AZ(quipu_delete_locally(f.q, message.id, NULL));
	assert_false(can_read_answer(2, deletion));
	assert_false(db_scalar(f.db, "SELECT 1 FROM unconfirmed_devices", ""));
}

static void receipts_for_a_placeholder_pass_to_the_copy_that_replaces_it(void **state)
{
	struct client_record r = runtime_fixture_record(&f, ME, GROUP);
	struct content text = { .kind = CONTENT_TEXT,
				.conversation = GROUP,
				.text = bytes_text("x") };
	struct content answer = { .kind = CONTENT_RESEND, .ref.sender = ME };
	struct buf body = BUF_INIT;
	struct msgrow message;

	(void)state;
	list_devices("ab");
	report((struct sessions_event){ .type = SESSIONS_EV_UNREADABLE, .record = &r });
	assert_true(msgrow_find(f.q, ME, r.mid, &message));
	confirm(1, message.id);
	memcpy(text.mid, r.mid, sizeof r.mid);
	memcpy(answer.ref.mid, r.mid, sizeof r.mid);
	AZ(content_encode(&text, &body, NULL));
	answer.data = buf_bytes(&body);
	runtime_fixture_deliver(&f, runtime_fixture_record(&f, ME, ME), &answer);
	buf_release(&body);
	assert_int_equal(row_of(message.id).kind, QUIPU_MESSAGE_TEXT);
	delete_from_removed_device(&message);
	assert_false(request_by(EVE, 1, message.id));
	assert_true(request_by(EVE, 2, message.id));
}

static void receipts_that_overtake_the_copy_of_their_message_count(void **state)
{
	struct client_record r = runtime_fixture_record(&f, ME, GROUP);
	struct content text = { .kind = CONTENT_TEXT,
				.conversation = GROUP,
				.text = bytes_text("x") };
	struct content receipt = { .kind = CONTENT_READ, .messages = bytes_of(r.mid, 16) };
	struct client_record from_eve = runtime_fixture_record(&f, EVE, EVE);
	struct msgrow message;

	(void)state;
	list_devices("ab");
	from_eve.device = 1;
	runtime_fixture_deliver(&f, runtime_fixture_record(&f, BOB, BOB), &receipt); /* no member */
	runtime_fixture_deliver(&f, from_eve, &receipt);
	memcpy(text.mid, r.mid, sizeof r.mid);
	runtime_fixture_deliver(&f, r, &text);
	assert_true(msgrow_find(f.q, ME, r.mid, &message));
	assert_true(message.flags & ROW_READ);
	assert_int_equal(db_scalar(f.db, "SELECT sum(account) FROM group_receipts", ""), EVE);
	assert_false(db_scalar(f.db, "SELECT 1 FROM early_receipts", ""));
	delete_from_removed_device(&message);
	assert_false(request_by(EVE, 1, message.id));
	assert_true(request_by(EVE, 2, message.id));
}

static void receipts_for_unknown_messages_are_limited(void **state)
{
	struct client_record stranger = runtime_fixture_record(&f, EVE + 1, EVE + 1);
	uint64_t mid[2] = { 0 };

	(void)state;
	stranger.flags = CLIENT_RECORD_REQUEST;
	while (mid[0]++ < 1100)
		runtime_fixture_deliver(&f, runtime_fixture_record(&f, EVE, EVE),
					&(struct content){ .kind = CONTENT_DELIVERED,
							   .messages = bytes_of(mid, sizeof mid) });
	runtime_fixture_deliver(&f, stranger,
				&(struct content){ .kind = CONTENT_DELIVERED,
						   .messages = bytes_of(mid, sizeof mid) });
	assert_int_equal(
		db_scalar(f.db, "SELECT count(*) FROM early_receipts WHERE account = ?", "i", EVE),
		1024);
	runtime_fixture_advance(&f, 31 * 86400000ull);
	assert_false(db_scalar(f.db, "SELECT 1 FROM early_receipts", ""));
}

static void trickle_of_undecryptable_records_causes_few_requests(void **state)
{
	(void)state;
	for (unsigned i = 0; i < 300; i++) {
		struct client_record r = runtime_fixture_record(&f, BOB, BOB);

		report((struct sessions_event){ .type = SESSIONS_EV_UNREADABLE, .record = &r });
	}
	assert_int_equal(delivery_backlog(f.q->engine, BOB), 64);
	runtime_fixture_advance(&f, 600000);
	assert_int_equal(delivery_backlog(f.q->engine, BOB), 64 + 2);
	assert_false(db_scalar(f.db, "SELECT 1 FROM resend_requests WHERE NOT tries", ""));
}

static void device_with_a_fast_clock_resends_and_edits(void **state)
{
	uint64_t id;

	(void)state;
	f.clock_error_ms = YEAR_MS;
	id = sent(BOB, "text");
	assert_true(request(BOB, id));
	assert_int_equal(quipu_edit(f.q, id, &(struct quipu_draft){ .text = "new" }, NULL, NULL),
			 0);
}

static void departure_marks_the_lost_messages_that_have_no_receipt(void **state)
{
	uint64_t since_ms = f.now_ms, confirmed = sent(GROUP, "x"), unconfirmed = sent(GROUP, "y");

	(void)state;
	list_devices("a");
	report((struct sessions_event){ .type = SESSIONS_EV_RESTORED, .time_ms = since_ms });
	confirm(1, confirmed);
	assert_string_equal(row_of(unconfirmed).problem, "");
	change_group(GROUPCHANGE_LEAVE, ME);
	assert_string_equal(row_of(confirmed).problem, "");
	assert_string_equal(row_of(unconfirmed).problem, "not-resent");
}

static void restore_resends_the_last_30_days_although_the_gateways_clock_is_ahead(void **state)
{
	uint64_t since_ms = f.now_ms, old = sent(EVE, "old"), recent;

	(void)state;
	runtime_fixture_advance(&f, 31 * 86400000ull);
	recent = sent(EVE, "recent");
	/* The gateway has the fixture's time, so only its clock jumps. */
	f.clock_error_ms = -YEAR_MS;
	runtime_fixture_restart(&f, YEAR_MS);
	runtime_fixture_go_live(&f);
	list_devices("a");
	report((struct sessions_event){ .type = SESSIONS_EV_RESTORED, .time_ms = since_ms });
	assert_true(answer_entry(recent));
	assert_false(answer_entry(old));
}

static void follow_restore(void)
{
	struct buf row = BUF_INIT;

	key_log_row_put(&row, &(struct key_log_row){ .restored_s = f.now_ms / 1000 });
	sessions_row_put(f.q->sessions, KEYSTORE_KEY_LOG, 0, 0, row.data, row.len);
	AZ(key_log_load(f.q->sessions));
	buf_release(&row);
}

static void restore_to(uint64_t since_ms)
{
	follow_restore();
	report((struct sessions_event){ .type = SESSIONS_EV_RESTORED, .time_ms = since_ms });
}

static void acknowledge_answer(uint64_t id)
{
	const struct client_settled d = { .id = answer_entry(id),
					  .to = EVE,
					  .outcome = CLIENT_ACKED };

	runtime_fixture_engine_event(
		&f, &(struct delivery_event){ .type = DELIVERY_EV_SETTLED, .settled = &d });
	runtime_fixture_advance(&f, 0);
}

static void second_restore_keeps_the_order_of_partly_resent_messages(void **state)
{
	uint64_t since_ms = f.now_ms, first = sent(EVE, "1"), second = sent(EVE, "2");
	size_t backlog;

	(void)state;
	list_devices("a");
	restore_to(since_ms);
	acknowledge_answer(first);
	backlog = delivery_backlog(f.q->engine, EVE);
	restore_to(since_ms);
	assert_true(answer_entry(first) && answer_entry(first) < answer_entry(second));
	assert_int_equal(delivery_backlog(f.q->engine, EVE), backlog + 1);
	assert_string_equal(row_of(second).problem, "");
}

static void later_message_waits_for_an_older_one_whose_answer_is_lost(void **state)
{
	uint64_t since_ms = f.now_ms, lost = sent(EVE, "lost"), later;

	(void)state;
	list_devices("a");
	restore_to(since_ms);
	runtime_fixture_advance(&f, 1000);
	since_ms = f.now_ms; /* of a backup that has neither the message nor its answer */
	acknowledge_answer(lost);
	later = runtime_fixture_send(&f, EVE, "later");
	runtime_fixture_advance(&f, 0);
	assert_int_equal(row_of(later).task, TASK_OUTBOX);
	restore_to(since_ms);
	assert_true(answer_entry(lost));
	assert_int_equal(row_of(later).task, TASK_QUEUED);
	acknowledge_answer(lost);
	assert_int_equal(row_of(later).task, TASK_OUTBOX);
}

static void answer_with_a_receipt_holds_nothing_back_after_another_restore(void **state)
{
	uint64_t since_ms = f.now_ms, lost = sent(EVE, "lost"), later;

	(void)state;
	list_devices("a");
	restore_to(since_ms);
	acknowledge_answer(lost);
	confirm(1, lost);
	restore_to(since_ms);
	later = runtime_fixture_send(&f, EVE, "later");
	runtime_fixture_advance(&f, 0);
	assert_int_equal(row_of(later).task, TASK_OUTBOX);
}

static void series_of_restores_does_not_resend_a_message_for_ever(void **state)
{
	uint64_t since_ms = f.now_ms, lost = sent(EVE, "lost");

	(void)state;
	list_devices("a");
	for (unsigned i = 0; i < 3; i++) {
		restore_to(since_ms);
		acknowledge_answer(lost);
		runtime_fixture_advance(&f, 25 * 86400000ull);
	}
	restore_to(since_ms);
	assert_false(answer_entry(lost));
	assert_string_equal(row_of(lost).problem, "not-resent");
}

static void confirmed_device_gets_only_the_timestamp_after_a_second_restore(void **state)
{
	uint64_t since_ms = f.now_ms, once = sent(EVE, "once"), twice;
	struct client_store *store = f.q->sessions->cfg.store;
	struct buf plain = BUF_INIT;
	struct client_meta meta;
	struct content answer;
	size_t backlog;

	(void)state;
	list_devices("a");
	follow_restore();
	twice = sent(EVE, "twice");
	confirm(1, once);
	confirm(1, twice);
	backlog = delivery_backlog(f.q->engine, EVE);
	restore_to(since_ms);
	assert_int_equal(delivery_backlog(f.q->engine, EVE), backlog + 1);
	AZ(store->ops->load(store, &meta, keep_content, &plain, NULL));
	AZ(content_decode(&answer, plain.data, plain.len, NULL));
	assert_int_equal(answer.lamport, row_of(twice).lamport);
	assert_int_equal(answer.data.len, 0);
	buf_release(&plain);
}

static void timestamp_recalls_no_later_message(void **state)
{
	uint64_t since_ms = f.now_ms, later, entry;

	(void)state;
	list_devices("a");
	follow_restore();
	confirm(1, sent(EVE, "twice"));
	later = runtime_fixture_send(&f, EVE, "later");
	runtime_fixture_advance(&f, 0);
	entry = row_of(later).seq;
	restore_to(since_ms);
	assert_int_equal(row_of(later).seq, entry);
}

/* Returns true if a timestamp from `from` moves a new message of Bob's. */
static bool timestamp_moves_message(uint64_t from, uint64_t conversation, uint64_t named_group)
{
	struct client_record first = runtime_fixture_record(&f, BOB, conversation), second;
	struct content answer = { .kind = CONTENT_RESEND, .ref.sender = BOB, .group = named_group };
	struct msgrow row;

	runtime_fixture_deliver(&f, first,
				&(struct content){ .kind = CONTENT_TEXT,
						   .conversation = first.group ? first.group : ME,
						   .text = bytes_text("x") });
	runtime_fixture_advance(&f, 1000);
	second = runtime_fixture_record(&f, from, from);
	memcpy(answer.ref.mid, first.mid, sizeof first.mid);
	answer.lamport = second.lamport;
	answer.time_ms = second.time_ms;
	runtime_fixture_deliver(&f, second, &answer);
	assert_true(msgrow_find(f.q, BOB, first.mid, &row));
	return row.lamport == second.lamport && row.time_ms == second.time_ms;
}

static void only_its_author_moves_a_message_and_only_after_a_restore(void **state)
{
	(void)state;
	assert_false(timestamp_moves_message(BOB, BOB, 0));
	follow_restore();
	assert_false(timestamp_moves_message(EVE, BOB, 0));
	assert_true(timestamp_moves_message(BOB, BOB, 0));
	assert_false(timestamp_moves_message(BOB, GROUP, 0));
	assert_true(timestamp_moves_message(BOB, GROUP, GROUP));
}

static void sign_next_change(struct groupchange *c, enum groupchange_action action, uint64_t target)
{
	groupstate_init_change(&groups_find(f.q->sessions, GROUP)->state, c, action, ME, 1);
	c->targets[c->n++] = target;
	group_signer_sign(c, NULL);
}

static void deliver_change(const struct groupchange *c, uint32_t flags)
{
	struct client_record r = runtime_fixture_record(&f, ME, GROUP);
	struct buf body = BUF_INIT;

	groupchange_encode(&body, c);
	r.cls = CLASS_EVENT;
	r.form = CLIENT_PLAIN;
	r.flags = flags;
	runtime_fixture_deliver_encoded(&f, r, buf_bytes(&body));
	buf_release(&body);
}

/* Delivers the notice of the group's next change, and returns that change. */
static const struct groupchange *deliver_notice(enum groupchange_action action, uint64_t target,
						uint32_t flags)
{
	static struct groupchange c;

	sign_next_change(&c, action, target);
	deliver_change(&c, flags);
	return &c;
}

static void replayed_admission_marks_the_messages_since_the_restore(void **state)
{
	uint64_t before = sent(GROUP, "before"), direct, missed;

	(void)state;
	follow_restore();
	direct = sent(EVE, "direct");
	missed = sent(GROUP, "missed");
	deliver_notice(GROUPCHANGE_ADD, BOB, CLIENT_RECORD_REPLAYED);
	assert_string_equal(row_of(missed).problem, "not-resent");
	assert_string_equal(row_of(before).problem, "");
	assert_string_equal(row_of(direct).problem, "");
	assert_string_equal(row_of(sent(GROUP, "later")).problem, "");
}

static void replayed_admission_marks_a_message_whose_deletion_is_then_rejected(void **state)
{
	struct quipu_sent deletion;
	uint64_t id;

	(void)state;
	follow_restore();
	id = sent(GROUP, "x");
	AZ(quipu_delete(f.q, id, &deletion, NULL));
	deliver_notice(GROUPCHANGE_ADD, BOB, CLIENT_RECORD_REPLAYED);
	runtime_fixture_settle(&f, deletion.id, "refused");
	assert_string_equal(row_of(id).problem, "not-resent");
}

static void other_changes_after_a_restore_mark_no_message(void **state)
{
	const struct groupchange *admission;
	uint64_t id, later;

	(void)state;
	follow_restore();
	id = sent(GROUP, "x");
	deliver_notice(GROUPCHANGE_REMOVE, EVE, CLIENT_RECORD_REPLAYED);
	admission = deliver_notice(GROUPCHANGE_ADD, BOB, 0);
	change_group(GROUPCHANGE_ADD, BOB);
	later = sent(GROUP, "y");
	/* A second restore has lost an admission that this device has seen. */
	deliver_change(admission, CLIENT_RECORD_REPLAYED);
	assert_string_equal(row_of(id).problem, "");
	assert_string_equal(row_of(later).problem, "");
}

static void replayed_admission_marks_a_message_although_its_first_notice_has_arrived(void **state)
{
	(void)state;
	follow_restore();
	for (uint64_t fetched = 0; fetched < 2; fetched++) {
		const struct groupchange *c = deliver_notice(GROUPCHANGE_ADD, BOB + fetched, 0);
		uint64_t id = sent(GROUP, "x");

		if (fetched)
			change_group(GROUPCHANGE_ADD, BOB + fetched);
		deliver_change(c, CLIENT_RECORD_REPLAYED);
		assert_string_equal(row_of(id).problem, "not-resent");
	}
}

static void replayed_admission_marks_a_message_although_it_was_imported(void **state)
{
	const uint64_t original = ++f.lamport;
	struct groupchange c;
	uint64_t id;

	(void)state;
	sign_next_change(&c, GROUPCHANGE_ADD, BOB);
	AZ(runtime_enter(f.q, 0, NULL));
	assert_true(db_write(f.q->db) && group_changes_import(f.q, &c, original, f.now_ms));
	AZ(runtime_leave(f.q, 0, NULL));
	follow_restore();
	id = sent(GROUP, "x");
	deliver_change(&c, CLIENT_RECORD_REPLAYED);
	assert_string_equal(row_of(id).problem, "not-resent");
}

static void acknowledge_at(uint64_t id, uint64_t lamport)
{
	struct client_settled d = { .to = GROUP, .outcome = CLIENT_ACKED, .lamport = lamport };

	runtime_fixture_advance(&f, 0);
	d.id = row_of(id).seq;
	memcpy(d.mid, row_of(id).mid, sizeof d.mid);
	runtime_fixture_engine_event(
		&f, &(struct delivery_event){ .type = DELIVERY_EV_SETTLED, .settled = &d });
}

enum applied { NOT_APPLIED, APPLIED_BEFORE_REPLAY, APPLIED_AFTER_REPLAY };

/* The server stores three messages before the replay, and their acknowledgements follow it. */
static void check_late_acknowledgements(bool has_first_notice, enum applied applied)
{
	uint64_t ids[3], lamports[3];
	struct groupchange c;

	follow_restore();
	sign_next_change(&c, GROUPCHANGE_ADD, BOB);
	for (size_t i = 0; i < 3; i++) {
		if (i == 1 && has_first_notice)
			deliver_change(&c, 0);
		if (i == 2 && applied == APPLIED_BEFORE_REPLAY)
			change_group(GROUPCHANGE_ADD, BOB);
		ids[i] = runtime_fixture_send(&f, GROUP, "x");
		lamports[i] = ++f.lamport;
	}
	deliver_change(&c, CLIENT_RECORD_REPLAYED);
	if (applied == APPLIED_AFTER_REPLAY)
		change_group(GROUPCHANGE_ADD, BOB);
	for (size_t i = 0; i < 3; i++)
		acknowledge_at(ids[i], lamports[i]);
	assert_string_equal(row_of(ids[0]).problem, has_first_notice ? "" : "not-resent");
	assert_string_equal(row_of(ids[1]).problem, "not-resent");
	assert_string_equal(row_of(ids[2]).problem,
			    applied == APPLIED_BEFORE_REPLAY ? "" : "not-resent");
}

static void replayed_admission_marks_a_message_whose_acknowledgement_is_late(void **state)
{
	for (int has_first_notice = 0; has_first_notice < 2; has_first_notice++)
		for (enum applied a = NOT_APPLIED; a <= APPLIED_AFTER_REPLAY; a++) {
			check_late_acknowledgements(has_first_notice, a);
			teardown(state);
			setup(state);
		}
}

static void replayed_admission_marks_a_reaction_whose_acknowledgement_is_late(void **state)
{
	struct quipu_sent reaction;
	uint64_t lamport;

	(void)state;
	AZ(quipu_react(f.q, sent(GROUP, "x"), "y", &reaction, NULL));
	follow_restore();
	lamport = ++f.lamport;
	deliver_notice(GROUPCHANGE_ADD, BOB, CLIENT_RECORD_REPLAYED);
	acknowledge_at(reaction.id, lamport);
	assert_string_equal(row_of(reaction.id).problem, "not-resent");
}

/* The message is visible again if its deletion is rejected. */
static void replayed_admission_marks_a_cancelled_message_that_had_been_stored(void **state)
{
	uint64_t ids[2], lamports[2];

	(void)state;
	follow_restore();
	for (size_t i = 0; i < 2; i++) {
		ids[i] = runtime_fixture_send(&f, GROUP, "x");
		lamports[i] = ++f.lamport;
	}
	runtime_fixture_advance(&f, 0);
	/* With an unknown entry ID the engine settles nothing, as for a transmitted message. */
	db_exec(f.db, "UPDATE messages SET seq = 77 WHERE id = ?", "i", ids[1]);
	deliver_notice(GROUPCHANGE_ADD, BOB, CLIENT_RECORD_REPLAYED);
	assert_int_equal(quipu_cancel_message(f.q, ids[1], NULL), 0);
	for (size_t i = 0; i < 2; i++) {
		acknowledge_at(ids[i], lamports[i]);
		assert_string_equal(row_of(ids[i]).problem, "not-resent");
	}
}

static void second_replay_keeps_the_bounds_for_a_late_acknowledgement(void **state)
{
	uint64_t id, lamport;

	(void)state;
	follow_restore();
	id = runtime_fixture_send(&f, GROUP, "x");
	lamport = ++f.lamport;
	deliver_change(deliver_notice(GROUPCHANGE_ADD, BOB, CLIENT_RECORD_REPLAYED),
		       CLIENT_RECORD_REPLAYED);
	acknowledge_at(id, lamport);
	assert_string_equal(row_of(id).problem, "not-resent");
}

static void bounds_of_a_replayed_admission_end_with_its_pending_messages(void **state)
{
	(void)state;
	follow_restore();
	for (uint64_t rejected = 0; rejected < 2; rejected++) {
		uint64_t id = runtime_fixture_send(&f, GROUP, "x"), lamport = ++f.lamport;
		uint64_t early, early_lamport;
		const struct groupchange *admission;

		deliver_notice(GROUPCHANGE_ADD, BOB + 2 + rejected, CLIENT_RECORD_REPLAYED);
		if (rejected)
			runtime_fixture_settle(&f, id, "refused");
		else
			acknowledge_at(id, lamport);

		early = runtime_fixture_send(&f, GROUP, "stored before the original");
		early_lamport = ++f.lamport;
		admission = deliver_notice(GROUPCHANGE_ADD, BOB + rejected, 0);
		change_group(GROUPCHANGE_ADD, BOB + rejected);
		id = runtime_fixture_send(&f, GROUP, "queued after the change was applied");
		lamport = ++f.lamport;
		deliver_change(admission, CLIENT_RECORD_REPLAYED);
		acknowledge_at(early, early_lamport);
		acknowledge_at(id, lamport);
		assert_string_equal(row_of(early).problem, "");
		assert_string_equal(row_of(id).problem, "");
		assert_int_equal(db_scalar(f.q->db, "SELECT count(*) FROM lost_admissions", ""), 0);
	}
}

static void late_acknowledgement_marks_no_message_that_has_reached_the_new_member(void **state)
{
	const struct groupchange *admission;
	uint64_t id, lamport;

	(void)state;
	follow_restore();
	id = runtime_fixture_send(&f, GROUP, "stored after the replay");
	deliver_notice(GROUPCHANGE_ADD, BOB, CLIENT_RECORD_REPLAYED);
	acknowledge_at(id, ++f.lamport);
	assert_string_equal(row_of(id).problem, "");

	admission = deliver_notice(GROUPCHANGE_ADD, BOB + 1, 0);
	change_group(GROUPCHANGE_ADD, BOB + 1);
	id = runtime_fixture_send(&f, GROUP, "queued after the change was applied");
	lamport = ++f.lamport;
	deliver_change(admission, CLIENT_RECORD_REPLAYED);
	acknowledge_at(id, lamport);
	assert_string_equal(row_of(id).problem, "");
}

/* Delivers a message twice, first undecryptably. Returns true if it has the second timestamp. */
static bool repetition_moves_placeholder(uint64_t from, struct content c)
{
	struct client_record first = runtime_fixture_record(&f, from, from), second;
	struct msgrow row;

	first.cls = (uint8_t)content_class(c.kind);
	c.conversation = from == ME ? BOB : ME;
	report((struct sessions_event){ .type = SESSIONS_EV_UNREADABLE, .record = &first });
	runtime_fixture_advance(&f, 1000);
	second = runtime_fixture_record(&f, from, from);
	memcpy(second.mid, first.mid, sizeof first.mid);
	runtime_fixture_deliver(&f, second, &c);
	assert_true(msgrow_find(f.q, from, first.mid, &row));
	assert_int_not_equal(row.kind, QUIPU_MESSAGE_UNDECRYPTABLE);
	return row.lamport == second.lamport && row.time_ms == second.time_ms;
}

static void repeated_message_moves_its_placeholder_only_after_a_restore(void **state)
{
	const struct content text = { .kind = CONTENT_TEXT, .text = bytes_text("x") };

	(void)state;
	assert_false(repetition_moves_placeholder(BOB, text));
	follow_restore();
	assert_true(repetition_moves_placeholder(BOB, text));
	assert_true(repetition_moves_placeholder(ME, text));
	assert_true(repetition_moves_placeholder(BOB, (struct content){ .kind = CONTENT_TIMER }));
}

static void answer_after_a_restore_keeps_the_place_of_its_placeholder(void **state)
{
	struct client_record r = runtime_fixture_record(&f, BOB, BOB);
	struct content text = { .kind = CONTENT_TEXT, .conversation = ME, .text = bytes_text("x") };
	struct content answer = { .kind = CONTENT_RESEND, .ref.sender = BOB };
	struct buf body = BUF_INIT;
	struct msgrow row;

	(void)state;
	follow_restore();
	report((struct sessions_event){ .type = SESSIONS_EV_UNREADABLE, .record = &r });
	memcpy(text.mid, r.mid, sizeof r.mid);
	memcpy(answer.ref.mid, r.mid, sizeof r.mid);
	AZ(content_encode(&text, &body, NULL));
	answer.data = buf_bytes(&body);
	runtime_fixture_deliver(&f, runtime_fixture_record(&f, BOB, BOB), &answer);
	buf_release(&body);
	assert_true(msgrow_find(f.q, BOB, r.mid, &row));
	assert_int_equal(row.kind, QUIPU_MESSAGE_TEXT);
	assert_int_equal(row.lamport, r.lamport);
}

/* Delivers an unrequested answer for `original`. Returns true if the message is then shown. */
static bool answer_shows(const struct client_record *original)
{
	struct content text = { .kind = CONTENT_TEXT, .conversation = ME, .text = bytes_text("x") };
	struct content answer = { .kind = CONTENT_RESEND,
				  .ref.sender = BOB,
				  .lamport = original->lamport,
				  .time_ms = original->time_ms };
	struct buf body = BUF_INIT;
	struct msgrow row;

	follow_restore();
	memcpy(text.mid, original->mid, sizeof text.mid);
	memcpy(answer.ref.mid, original->mid, sizeof text.mid);
	AZ(content_encode(&text, &body, NULL));
	answer.data = buf_bytes(&body);
	runtime_fixture_deliver(&f, runtime_fixture_record(&f, BOB, BOB), &answer);
	buf_release(&body);
	return msgrow_find(f.q, BOB, original->mid, &row) && row.lane != LANE_HIDDEN;
}

static void erased_message_never_reappears_through_an_answer_after_a_restore(void **state)
{
	const struct client_record erased = runtime_fixture_record(&f, BOB, BOB);
	const struct client_record lost = runtime_fixture_record(&f, BOB, BOB);
	struct msgrow row;

	(void)state;
	assert_true(answer_shows(&erased));
	assert_true(msgrow_find(f.q, BOB, erased.mid, &row) && db_write(f.db));
	msgrow_make_tombstone(f.q, &row);
	for (unsigned day = 10; day <= 120; day += 10) {
		runtime_fixture_advance(&f, 10 * 86400000ull);
		assert_false(answer_shows(&erased));
		if (day == 90)
			assert_true(answer_shows(&lost));
	}
	assert_false(msgrow_find(f.q, BOB, erased.mid, &row));
}

static void request_is_repeated_although_the_clock_went_back_between_two_processes(void **state)
{
	struct client_record r = runtime_fixture_record(&f, BOB, BOB);

	(void)state;
	report((struct sessions_event){ .type = SESSIONS_EV_UNREADABLE, .record = &r });
	f.clock_error_ms = -YEAR_MS;
	for (unsigned i = 0; i < 3; i++) {
		assert_int_equal(db_scalar(f.db, "SELECT tries FROM resend_requests", ""), 1);
		runtime_fixture_restart(&f, 40000);
		runtime_fixture_go_live(&f);
		runtime_fixture_advance(&f, 0);
	}
	assert_int_equal(db_scalar(f.db, "SELECT tries FROM resend_requests", ""), 2);
}

static void message_of_unknown_outcome_is_resent_only_to_own_devices(void **state)
{
	uint64_t unknown = runtime_fixture_send(&f, BOB, "a"),
		 refused = runtime_fixture_send(&f, BOB, "b");

	(void)state;
	runtime_fixture_settle(&f, unknown, PROBLEM_OUTCOME_UNKNOWN);
	runtime_fixture_settle(&f, refused, "no-keys");
	assert_false(request(BOB, unknown));
	assert_false(request(ME, refused));
	assert_true(request(ME, unknown));
}

static void time_of_the_server_does_not_make_an_old_message_available(void **state)
{
	uint64_t id = sent(BOB, "text");

	(void)state;
	f.clock_error_ms = YEAR_MS;
	assert_false(request(BOB, id));
	assert_string_equal(row_of(id).problem, "not-resent");
}

static void correction_of_a_slow_clock_does_not_count_as_elapsed_time(void **state)
{
	(void)state;
	f.clock_error_ms = -YEAR_MS;
	runtime_fixture_restart(&f, 1000);
	runtime_fixture_advance(&f, 1000);
	f.clock_error_ms = -5000;
	assert_int_equal(runtime_steady_ms(f.q), f.now_ms - 1000);
}

static void connected_device_edits_after_its_clock_has_jumped(void **state)
{
	uint64_t id = sent(BOB, "text");

	(void)state;
	f.clock_error_ms = YEAR_MS;
	assert_int_equal(quipu_edit(f.q, id, &(struct quipu_draft){ .text = "new" }, NULL, NULL),
			 0);
}

static void downtime_counts_while_the_clock_is_behind(void **state)
{
	(void)state;
	f.clock_error_ms = -YEAR_MS;
	runtime_fixture_advance(&f, 0);
	runtime_fixture_restart(&f, YEAR_MS / 4);
	assert_int_equal(runtime_steady_ms(f.q), f.now_ms);
}

static void reset_is_recognised_after_an_earlier_step_back(void **state)
{
	const int64_t errors_ms[] = { -YEAR_MS / 12, -20 * YEAR_MS, -YEAR_MS / 12 };

	(void)state;
	for (size_t i = 0; i < sizeof errors_ms / sizeof *errors_ms; i++) {
		f.clock_error_ms = errors_ms[i];
		runtime_fixture_advance(&f, 0);
		assert_int_equal(runtime_steady_ms(f.q), f.now_ms);
	}
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(device_that_has_confirmed_a_message_cannot_get_it_again),
		T(linking_a_device_gives_no_access_to_confirmed_messages),
		T(receipt_counts_while_its_message_is_being_cancelled),
		T(receipt_without_an_acknowledgement_keeps_a_message_from_later_devices),
		T(receipt_of_one_member_does_not_affect_another),
		T(opened_view_once_message_is_not_resent),
		T(own_device_gets_a_view_once_message_whose_key_is_erased),
		T(message_id_depends_on_a_secret_of_the_device),
		T(new_identity_gets_only_the_messages_that_were_still_pending),
		T(text_without_a_receipt_is_unconfirmed_once_the_identity_changes),
		T(account_that_has_only_asked_to_join_owes_no_receipt),
		T(new_member_gets_only_the_messages_that_were_still_pending),
		T(member_that_joined_during_an_absence_gets_no_earlier_message),
		T(waiting_answer_is_cancelled_by_a_deletion_or_a_removal),
		T(greedy_members_leave_a_share_of_the_budget_for_others),
		T(request_for_the_message_of_a_removed_device_is_shown_to_the_user),
		T(rejected_answer_marks_its_message_as_not_resent),
		T(message_deleted_by_a_removed_device_gets_a_deletion_answer),
		T(deletion_answer_goes_only_to_devices_that_may_lack_the_message),
		T(receipts_for_a_placeholder_pass_to_the_copy_that_replaces_it),
		T(receipts_that_overtake_the_copy_of_their_message_count),
		T(receipts_for_unknown_messages_are_limited),
		T(trickle_of_undecryptable_records_causes_few_requests),
		T(device_with_a_fast_clock_resends_and_edits),
		T(departure_marks_the_lost_messages_that_have_no_receipt),
		T(restore_resends_the_last_30_days_although_the_gateways_clock_is_ahead),
		T(second_restore_keeps_the_order_of_partly_resent_messages),
		T(later_message_waits_for_an_older_one_whose_answer_is_lost),
		T(answer_with_a_receipt_holds_nothing_back_after_another_restore),
		T(series_of_restores_does_not_resend_a_message_for_ever),
		T(confirmed_device_gets_only_the_timestamp_after_a_second_restore),
		T(timestamp_recalls_no_later_message),
		T(only_its_author_moves_a_message_and_only_after_a_restore),
		T(replayed_admission_marks_the_messages_since_the_restore),
		T(replayed_admission_marks_a_message_although_its_first_notice_has_arrived),
		T(replayed_admission_marks_a_message_although_it_was_imported),
		T(replayed_admission_marks_a_message_whose_deletion_is_then_rejected),
		T(other_changes_after_a_restore_mark_no_message),
		T(replayed_admission_marks_a_message_whose_acknowledgement_is_late),
		T(replayed_admission_marks_a_reaction_whose_acknowledgement_is_late),
		T(replayed_admission_marks_a_cancelled_message_that_had_been_stored),
		T(second_replay_keeps_the_bounds_for_a_late_acknowledgement),
		T(bounds_of_a_replayed_admission_end_with_its_pending_messages),
		T(late_acknowledgement_marks_no_message_that_has_reached_the_new_member),
		T(repeated_message_moves_its_placeholder_only_after_a_restore),
		T(answer_after_a_restore_keeps_the_place_of_its_placeholder),
		T(erased_message_never_reappears_through_an_answer_after_a_restore),
		T(request_is_repeated_although_the_clock_went_back_between_two_processes),
		T(message_of_unknown_outcome_is_resent_only_to_own_devices),
		T(time_of_the_server_does_not_make_an_old_message_available),
		T(correction_of_a_slow_clock_does_not_count_as_elapsed_time),
		T(connected_device_edits_after_its_clock_has_jumped),
		T(downtime_counts_while_the_clock_is_behind),
		T(reset_is_recognised_after_an_earlier_step_back),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
