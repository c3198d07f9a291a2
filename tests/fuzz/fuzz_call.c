/* Fuzzes the state machine of calls with the user's actions and a malicious peer's messages, three
 * bytes each. A device must never be active, or pass on data, in a call that its user did not start
 * or answer, and every status that it sends must be encodable. */
#include "base/assert.h"
#include "client/calls/machine.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static uint64_t consented; /* the account with which the user agreed to talk, or 0 */

static void send_status(struct call_machine *m, uint64_t to, struct content *status)
{
	struct buf b = BUF_INIT;

	AN(to != m->account);
	AZ(content_encode(status, &b, NULL));
	buf_release(&b);
}

static void on_state(struct call_machine *m)
{
	if (m->call.state == QUIPU_CALL_ENDED)
		consented = 0;
	else if (m->call.state != QUIPU_CALL_RINGING)
		AN(m->call.peer == consented);
}

static void on_data(struct call_machine *m, struct bytes text)
{
	(void)text;
	AN(m->call.state == QUIPU_CALL_ACTIVE);
}

static void step(struct call_machine *m, const uint8_t op[3], uint64_t now_us)
{
	uint64_t from = 1 + op[1] % 3u;
	const struct call_invitation ring = { .caller = from,
					      .device = 1 + op[1] / 4 % 2u,
					      .mid = { op[2] % 2 },
					      .age_ms = op[2] * 256u };
	const struct content c = { .kind = CONTENT_CALL + op[1] / 8 % 5u,
				   .ref = { 1 + op[2] / 2 % 3u, { op[2] % 2 } },
				   .call = { 1 + op[2] / 8 % 5u, op[2] / 64u } };
	unsigned action = op[0] % 8;

	if (action == 0 && from != m->account && !call_machine_in_call(m)) {
		consented = from;
		call_machine_start(m, 1, ring.mid, from, false, now_us);
	} else if (action == 1 && m->call.state == QUIPU_CALL_RINGING) {
		consented = m->call.peer;
		AN(call_machine_answer(m, now_us));
	} else if (action == 2) {
		call_machine_end(m, op[1] % 2, now_us);
	} else if (action == 3) {
		call_machine_on_settled(m, ring.mid, op[1] % 2);
	} else if (action == 4 && from != m->account) {
		call_machine_on_ring(m, &ring, now_us);
	} else {
		call_machine_on_content(m, from, ring.device, &c, now_us);
	}
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const struct call_machine_ops ops = { send_status, on_state, on_data };
	struct call_machine m = { .ops = &ops, .account = 2, .device = 1 };
	uint64_t now_us = 0;

	consented = 0;
	for (size_t i = 0; i + 3 <= size; i += 3) {
		now_us += data[i] / 8 * 1000000ull;
		call_machine_tick(&m, now_us);
		AN(call_machine_deadline_us(&m) > now_us);
		step(&m, data + i, now_us);
	}
	return 0;
}
