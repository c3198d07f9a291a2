/* Fuzzes the push state machine against a reference model. The input is a script of endpoint
 * registrations, progress reports, sends, device removals and crashes.
 *
 * Each device's endpoint and last notified inbox number must match the model. The consumer offset
 * must not pass the end of the log, and the retry count must equal the number of retry rows. */
#define FSM_FIXTURE_NO_CMOCKA
#include "push/state/command.h"
#include "push/state/fsm.h"
#include "tests/lib/fsm_fixture.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { DEVICES = 3, STEPS_MAX = 400 };

struct model {
	bool active[DEVICES + 1], has_endpoint[DEVICES + 1];
	uint64_t seq, n[DEVICES + 1];
	unsigned retrying;
};

static void register_endpoint(struct model *m, uint32_t device, uint8_t len)
{
	static const char endpoint[256] = "somewhere";
	struct buf b = BUF_INIT;
	struct cmd c;
	int st;

	c = OP_CMD_IN(&b, push_register, { BOB, device, 1 }, bytes_of(endpoint, len));
	st = apply_one(c).status;
	assert_int_equal(st, m->active[device] ? ST_OK : ST_DEVICE_REMOVED);
	if (!st && (!len || !m->has_endpoint[device]))
		m->n[device] = 0;
	if (!st)
		m->has_endpoint[device] = len;
	buf_release(&b);
}

static void report_progress(struct model *m, struct cursor *in)
{
	uint64_t offset = cursor_u8(in), end, previous_offset, retrying;
	struct push_report t = { .account = BOB,
				 .device = 1 + cursor_u8(in) % DEVICES,
				 .outcome = (enum push_report_outcome)(1 + cursor_u8(in) % 5),
				 .seq = cursor_u8(in),
				 .reason = bytes_of("provider error", 14) };
	struct buf b = BUF_INIT;
	struct cmd c;
	int st;

	push_fsm_backlog(&fx->m, &previous_offset, &end, &retrying);
	t.registered_ms = cursor_u8(in) & 1 ? fx->time_ms : 0;
	push_report_put(&b, &t);
	c = OP_CMD(push_progress, offset, buf_bytes(&b));
	st = apply_one(c).status;
	buf_release(&b);
	assert_int_equal(st, offset > end ? ST_BAD_REQUEST : ST_OK);
	if (st || !m->has_endpoint[t.device])
		return;
	if ((t.outcome == PUSH_REPORT_SENT || t.outcome == PUSH_REPORT_ABANDONED) &&
	    t.seq > m->n[t.device])
		m->n[t.device] = t.seq;
	if (t.outcome == PUSH_REPORT_GONE && t.registered_ms)
		m->has_endpoint[t.device] = false;
}

static void count_retry(void *arg, const struct push_report *l)
{
	assert_int_equal(l->account, BOB);
	++*(unsigned *)arg;
}

static void check_state(const struct model *m)
{
	struct push_device all[DEVICES_MAX];
	unsigned n = push_fsm_devices(&fx->m, BOB, all), i, endpoints = 0, rows = 0;
	uint64_t offset, end, retrying;
	uint32_t len;
	struct err e;

	push_fsm_backlog(&fx->m, &offset, &end, &retrying);
	assert_true(offset <= end);
	assert_int_equal(push_fsm_list_retries(&fx->m, count_retry, &rows, &e), 0);
	assert_int_equal(rows, retrying);
	for (i = 1; i <= DEVICES; i++) {
		endpoints += m->has_endpoint[i];
		assert_int_equal(push_fsm_endpoint(&fx->m, BOB, i, &len) != NULL,
				 m->has_endpoint[i]);
	}
	assert_int_equal(n, endpoints);
	while (n--)
		assert_int_equal(all[n].notified_seq, m->n[all[n].device]);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct cursor in = cursor_of(data, size);
	struct model m = { .active = { false, true, true, true } };
	unsigned i;

	fsm_fixture_new(7);
	add_users();
	for (i = 2; i <= DEVICES; i++)
		assert_int_equal(RUN(device_add, BOB).device, i);
	for (i = 0; i < STEPS_MAX && cursor_left(&in); i++) {
		uint8_t op = cursor_u8(&in);
		uint32_t device = 1 + (op >> 4) % DEVICES;

		fx->time_ms++;
		if (op % 8 < 2) {
			register_endpoint(&m, device, cursor_u8(&in));
		} else if (op % 8 < 5) {
			report_progress(&m, &in);
		} else if (op % 8 == 5) {
			assert_int_equal(apply_one(send_seq(++m.seq)).status, ST_OK);
		} else if (op % 16 == 6) {
			assert_int_equal(RUN(device_remove, BOB, .device = device).status,
					 m.active[device] ? ST_OK : ST_NOT_FOUND);
			m.active[device] = m.has_endpoint[device] = false;
		} else if (op % 16 == 14) {
			restart(op & 128);
		} else {
			checkpoint();
		}
		check_state(&m);
	}
	fsm_fixture_free(fx);
	return 0;
}
