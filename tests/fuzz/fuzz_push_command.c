/* Places and what is told of wake-ups, against a second spelling of the rules: commands
 * with fields or bytes of the script's own, sends, acks, removed devices, crashes.  Held:
 * a device has a place or has not, numbers only rise unless it is tried again, the mark
 * is never beyond the end, late ones are as many as their rows. */
#define MACHINE_WORLD_ASSERTS
#include "base/logf.h"
#include "push/command.h"
#include "push/fsm.h"
#include "tests/unit/services/fsm_fixture.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { DEVICES = 3, STEPS_MAX = 400 };

struct model {
	bool here[DEVICES + 1], place[DEVICES + 1];
	uint64_t seq, n[DEVICES + 1];
	unsigned late;
};

static void no_log(void *arg, const char *line)
{
	(void)arg;
	(void)line;
}

static void place(struct model *m, uint32_t device, uint8_t len)
{
	static const char where[256] = "somewhere";
	struct buf b = BUF_INIT;
	struct cmd c;
	int st;

	push_register_cmd(&c, BOB, device, 1, where, len, &b);
	st = one(c).status;
	assert_int_equal(st, m->here[device] ? ST_OK : ST_DEVICE_REMOVED);
	if (!st && (!len || !m->place[device]))
		m->n[device] = 0;
	if (!st)
		m->place[device] = len;
	buf_release(&b);
}

static void tell(struct model *m, struct cursor *in)
{
	uint64_t mark = cursor_u8(in), end, was, late;
	struct push_report t = { .account = BOB,
				 .device = 1 + cursor_u8(in) % DEVICES,
				 .outcome = (enum push_report_outcome)(1 + cursor_u8(in) % 5),
				 .seq = cursor_u8(in),
				 .reason = "as it was said",
				 .reason_len = 14 };
	struct buf b = BUF_INIT;
	struct cmd c;
	int st;

	push_fsm_backlog(&w->m, &was, &end, &late);
	t.registered_ms = cursor_u8(in) & 1 ? w->time_ms : 0;
	push_progress_begin(mark, &b);
	push_progress_add(&b, &t);
	push_progress_end(&c, &b);
	st = one(c).status;
	buf_release(&b);
	assert_int_equal(st, mark > end ? ST_BAD_REQUEST : ST_OK);
	if (st || !m->place[t.device])
		return;
	if ((t.outcome == PUSH_REPORT_SENT || t.outcome == PUSH_REPORT_ABANDONED) &&
	    t.seq > m->n[t.device])
		m->n[t.device] = t.seq;
	if (t.outcome == PUSH_REPORT_GONE && t.registered_ms)
		m->place[t.device] = false;
}

/* What is malformed changes nothing; what is not would be news to the model. */
static void raw(struct cursor *in)
{
	size_t len;
	const uint8_t *p = cursor_lv(in, 300, &len);
	struct cmd c = { .type = CMD_PUSH,
			 .account = ALICE,
			 .device = 1,
			 .bytes = p,
			 .bytes_len = (uint32_t)len };
	struct push_cmd s;

	if (p && !push_cmd_decode(&s, &c))
		assert_int_equal(one(c).status, ST_BAD_REQUEST);
}

static void count(void *arg, const struct push_retry *l)
{
	assert_int_equal(l->account, BOB);
	++*(unsigned *)arg;
}

static void look(const struct model *m)
{
	struct push_device all[DEVICES_MAX];
	unsigned n = push_fsm_devices(&w->m, BOB, all), i, places = 0, rows = 0;
	uint64_t mark, end, late;
	uint32_t len;
	struct err e;

	push_fsm_backlog(&w->m, &mark, &end, &late);
	assert_true(mark <= end);
	assert_int_equal(push_fsm_list_retries(&w->m, count, &rows, &e), 0);
	assert_int_equal(rows, late);
	for (i = 1; i <= DEVICES; i++) {
		places += m->place[i];
		assert_int_equal(push_fsm_endpoint(&w->m, BOB, i, &len) != NULL, m->place[i]);
	}
	assert_int_equal(n, places);
	while (n--)
		assert_int_equal(all[n].notified_seq, m->n[all[n].device]);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct cursor in = cursor_of(data, size);
	struct model m = { .here = { false, true, true, true } };
	unsigned i;

	log_set_sink(no_log, NULL);
	world_new(7);
	people();
	for (i = 2; i <= DEVICES; i++)
		assert_int_equal(one(device_add(BOB)).device, i);
	for (i = 0; i < STEPS_MAX && cursor_left(&in); i++) {
		uint8_t op = cursor_u8(&in);
		uint32_t device = 1 + (op >> 4) % DEVICES;

		w->time_ms++;
		if (op % 8 < 2) {
			place(&m, device, cursor_u8(&in));
		} else if (op % 8 < 4) {
			tell(&m, &in);
		} else if (op % 8 == 4) {
			raw(&in);
		} else if (op % 8 == 5) {
			assert_int_equal(one(send_seq(++m.seq)).status, ST_OK);
		} else if (op % 16 == 6) {
			assert_int_equal(one(device_remove(BOB, device)).status,
					 m.here[device] ? ST_OK : ST_NOT_FOUND);
			m.here[device] = m.place[device] = false;
		} else if (op % 16 == 14) {
			restart(op & 128);
		} else {
			checkpoint();
		}
		look(&m);
	}
	world_free(w);
	return 0;
}
