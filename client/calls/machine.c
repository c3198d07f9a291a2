/* The state machine of a voice or video call on one device. See machine.h. */
#include "client/calls/machine.h"
#include "base/assert.h"
#include "base/minmax.h"

#define US_PER_MS 1000ull

bool call_machine_in_call(const struct call_machine *m)
{
	return m->call.state != QUIPU_CALL_NONE && m->call.state != QUIPU_CALL_ENDED;
}

static uint64_t caller_of(const struct call_machine *m)
{
	return m->call.outgoing ? m->account : m->call.peer;
}

static struct content refer_to(enum content_kind kind, uint64_t caller, const uint8_t *mid)
{
	struct content c = { .kind = kind, .ref.sender = caller };

	memcpy(c.ref.mid, mid, sizeof c.ref.mid);
	return c;
}

struct content call_machine_content(const struct call_machine *m, enum content_kind kind)
{
	return refer_to(kind, caller_of(m), m->mid);
}

static bool is_current(const struct call_machine *m, uint64_t caller, const uint8_t *mid)
{
	return call_machine_in_call(m) && caller == caller_of(m) &&
	       memcmp(mid, m->mid, sizeof m->mid) == 0;
}

enum quipu_call_outcome call_machine_outcome_if_lost(const struct call_machine *m)
{
	return m->call.state == QUIPU_CALL_OUTGOING  ? QUIPU_OUTCOME_MISSED :
	       m->call.state == QUIPU_CALL_ANSWERING ? QUIPU_OUTCOME_FAILED :
	       m->call.state == QUIPU_CALL_ACTIVE    ? QUIPU_OUTCOME_ANSWERED :
						       QUIPU_OUTCOME_RINGING;
}

uint64_t call_machine_deadline_us(const struct call_machine *m)
{
	return call_machine_in_call(m) && m->call.state != QUIPU_CALL_ACTIVE ? m->deadline_us :
									       UINT64_MAX;
}

/* ---- Transitions ------------------------------------------------------------------------- */

static void set_state(struct call_machine *m, enum quipu_call_state state, enum content_kind signal)
{
	m->call.state = state;
	m->signal_due = signal;
	m->ops->on_state(m);
}

static void begin_call(struct call_machine *m, struct quipu_call call, const uint8_t *mid)
{
	*m = (struct call_machine){
		.ops = m->ops, .account = m->account, .device = m->device, .call = call
	};
	memcpy(m->mid, mid, sizeof m->mid);
}

static void activate(struct call_machine *m, uint64_t now_us)
{
	m->active_us = now_us;
	set_state(m, QUIPU_CALL_ACTIVE, 0);
}

static void end_silently(struct call_machine *m, enum quipu_call_outcome outcome, bool elsewhere)
{
	m->call.outcome = outcome;
	m->call.elsewhere = elsewhere;
	set_state(m, QUIPU_CALL_ENDED, 0);
}

static void end_and_report(struct call_machine *m, enum quipu_call_outcome outcome, uint64_t now_us)
{
	struct content status = call_machine_content(m, CONTENT_CALL_STATUS);

	status.call.outcome = outcome;
	if (m->call.state == QUIPU_CALL_ACTIVE && outcome == QUIPU_OUTCOME_ANSWERED)
		status.call.duration_ms = (uint32_t)min_u64((now_us - m->active_us) / US_PER_MS,
							    UINT32_MAX);
	m->ops->send_status(m, m->call.peer, &status);
	end_silently(m, outcome, false);
}

/* The parties do talk, so the call must not appear as a missed one until its record is erased. */
static void withdraw(struct call_machine *m)
{
	struct content status = call_machine_content(m, CONTENT_CALL_STATUS);

	status.call.outcome = QUIPU_OUTCOME_ANSWERED;
	status.flags = CONTENT_WITHDRAWN;
	m->ops->send_status(m, m->call.peer, &status);
}

static void send_answer(struct call_machine *m, uint64_t now_us)
{
	m->deadline_us = now_us + CALL_SELECT_MS * US_PER_MS;
	set_state(m, QUIPU_CALL_ANSWERING, CONTENT_CALL_ANSWER);
}

/* ---- The user's actions ------------------------------------------------------------------ */

void call_machine_start(struct call_machine *m, uint64_t id, const uint8_t mid[CONTENT_MID_LEN],
			uint64_t peer, bool video, uint64_t now_us)
{
	AN(!call_machine_in_call(m));
	begin_call(m,
		   (struct quipu_call){ .id = id, .peer = peer, .outgoing = true, .video = video },
		   mid);
	m->deadline_us = now_us + CALL_OUTGOING_MS * US_PER_MS;
	set_state(m, QUIPU_CALL_OUTGOING, 0);
}

bool call_machine_answer(struct call_machine *m, uint64_t now_us)
{
	if (m->call.state != QUIPU_CALL_RINGING)
		return false;
	send_answer(m, now_us);
	return true;
}

bool call_machine_end(struct call_machine *m, bool failed, uint64_t now_us)
{
	if (!call_machine_in_call(m))
		return false;
	end_and_report(m,
		       failed				    ? QUIPU_OUTCOME_FAILED :
		       m->call.state == QUIPU_CALL_ACTIVE   ? QUIPU_OUTCOME_ANSWERED :
		       m->call.state == QUIPU_CALL_OUTGOING ? QUIPU_OUTCOME_MISSED :
							      QUIPU_OUTCOME_DECLINED,
		       now_us);
	return true;
}

void call_machine_abandon(struct call_machine *m)
{
	if (call_machine_in_call(m))
		end_silently(m, QUIPU_OUTCOME_FAILED, false);
}

/* ---- Messages and timers ----------------------------------------------------------------- */

/* Ringing waits for the record, so that a call that was started and given up while offline does
 * not ring when the connection returns. */
void call_machine_on_settled(struct call_machine *m, const uint8_t mid[CONTENT_MID_LEN],
			     bool accepted)
{
	if (m->call.state != QUIPU_CALL_OUTGOING || !is_current(m, m->account, mid))
		return;
	if (accepted)
		m->signal_due = CONTENT_CALL_RING;
	else
		end_silently(m, QUIPU_OUTCOME_FAILED, false);
}

void call_machine_on_ring(struct call_machine *m, const struct call_invitation *ring,
			  uint64_t now_us)
{
	bool simultaneous = m->call.state == QUIPU_CALL_OUTGOING && m->call.peer == ring->caller;
	struct content busy = refer_to(CONTENT_CALL_STATUS, ring->caller, ring->mid);

	if (ring->age_ms >= CALL_RING_MS || is_current(m, ring->caller, ring->mid) ||
	    (simultaneous && m->account < ring->caller))
		return;
	if (simultaneous) {
		withdraw(m);
	} else if (call_machine_in_call(m)) {
		busy.call.outcome = QUIPU_OUTCOME_BUSY;
		m->ops->send_status(m, ring->caller, &busy);
		return;
	}
	begin_call(
		m,
		(struct quipu_call){ .id = ring->id, .peer = ring->caller, .video = ring->video },
		ring->mid);
	m->peer_device = ring->device;
	m->deadline_us = now_us + (CALL_RING_MS - ring->age_ms) * US_PER_MS;
	if (simultaneous)
		send_answer(m, now_us);
	else
		set_state(m, QUIPU_CALL_RINGING, 0);
}

static void on_answer(struct call_machine *m, uint32_t device, uint64_t now_us)
{
	struct content selection = call_machine_content(m, CONTENT_CALL_STATUS);

	selection.call.outcome = QUIPU_OUTCOME_ANSWERED;
	selection.call.device = m->peer_device = device;
	m->ops->send_status(m, m->call.peer, &selection);
	activate(m, now_us);
}

/* A device that has not answered never becomes active, whatever the caller claims. */
static void on_selection(struct call_machine *m, uint32_t selected, uint64_t now_us)
{
	if (m->call.outgoing || m->call.state == QUIPU_CALL_ACTIVE)
		return;
	if (m->call.state == QUIPU_CALL_ANSWERING && selected == m->device)
		activate(m, now_us);
	else
		end_silently(m, QUIPU_OUTCOME_ANSWERED, true);
}

/* The caller repeats the outcome, which stops a device that answered while another declined. An
 * active device adds its own duration, in case the peer has lost the call. */
static void on_peer_outcome(struct call_machine *m, enum quipu_call_outcome outcome,
			    uint64_t now_us)
{
	if (m->call.state == QUIPU_CALL_ACTIVE && outcome != QUIPU_OUTCOME_FAILED)
		end_and_report(m, QUIPU_OUTCOME_ANSWERED, now_us);
	else if (m->call.state == QUIPU_CALL_ACTIVE || m->call.outgoing)
		end_and_report(m, outcome, now_us);
	else
		end_silently(m, outcome, outcome != QUIPU_OUTCOME_MISSED);
}

static void on_data(struct call_machine *m, struct bytes text, uint64_t now_us)
{
	m->data_bytes += text.len;
	if (++m->n_data > CALL_DATA_COUNT_MAX || m->data_bytes > CALL_DATA_BYTES_MAX)
		end_and_report(m, QUIPU_OUTCOME_FAILED, now_us);
	else
		m->ops->on_data(m, text);
}

void call_machine_on_content(struct call_machine *m, uint64_t from, uint32_t device,
			     const struct content *c, uint64_t now_us)
{
	enum quipu_call_outcome outcome = (enum quipu_call_outcome)c->call.outcome;
	enum quipu_call_state state = m->call.state;

	if (!device || !is_current(m, c->ref.sender, c->ref.mid))
		return;
	if (from == m->account && c->kind == CONTENT_CALL_STATUS && state == QUIPU_CALL_RINGING)
		end_silently(m, outcome, true);
	if (from != m->call.peer || (m->peer_device && device != m->peer_device))
		return;
	if (c->kind == CONTENT_CALL_ANSWER && state == QUIPU_CALL_OUTGOING)
		on_answer(m, device, now_us);
	else if (c->kind == CONTENT_CALL_STATUS && c->call.device)
		on_selection(m, c->call.device, now_us);
	else if (c->kind == CONTENT_CALL_STATUS)
		on_peer_outcome(m, outcome, now_us);
	else if (c->kind == CONTENT_CALL_DATA && state == QUIPU_CALL_ACTIVE)
		on_data(m, c->text, now_us);
}

void call_machine_tick(struct call_machine *m, uint64_t now_us)
{
	if (now_us < call_machine_deadline_us(m))
		return;
	/* A report from a device that only rang would reveal that it is online. */
	if (m->call.state == QUIPU_CALL_RINGING)
		end_silently(m, QUIPU_OUTCOME_MISSED, false);
	else
		end_and_report(m, call_machine_outcome_if_lost(m), now_us);
}
