/* The state machine of one device's call. It performs no I/O, and gets the time as an argument
 * (monotonic microseconds). docs/internals/calls.md describes the protocol:
 *
 *   caller                                      every device of the callee
 *   CALL (the durable record)            ---->
 *   CALL_RING, once the server has CALL  ---->  rings
 *                                        <----  CALL_ANSWER, from any number of devices
 *   CALL_STATUS that names the first     ---->  that device is active, and the others stop
 *   CALL_DATA                            <--->  CALL_DATA
 *   CALL_STATUS with the outcome         <--->  CALL_STATUS with the outcome
 *
 * The caller alone selects the device, so two answers cannot both succeed. */
#ifndef QUIPU_CLIENT_CALLS_MACHINE_H
#define QUIPU_CLIENT_CALLS_MACHINE_H

#include "client/content/content.h"
#include "client/quipu_calls.h"
#include "client/timeline/model/call_records.h"

#define CALL_OUTGOING_MS 45000 /* how long a caller waits for an answer */
#define CALL_SELECT_MS 20000   /* how long a device that has answered waits for the selection */
/* Limits of the CALL_DATA that one call may receive. */
#define CALL_DATA_COUNT_MAX 4096
#define CALL_DATA_BYTES_MAX (8u << 20)

struct call_machine;

/* The callbacks must not call the machine. */
struct call_machine_ops {
	/* Queues a CONTENT_CALL_STATUS durably. */
	void (*send_status)(struct call_machine *m, uint64_t to, struct content *status);
	void (*on_state)(struct call_machine *m);
	void (*on_data)(struct call_machine *m, struct bytes text);
};

/* The owner zeroes it and sets the first three fields. */
struct call_machine {
	const struct call_machine_ops *ops;
	uint64_t account;
	uint32_t device;

	struct quipu_call call;
	uint8_t mid[CONTENT_MID_LEN]; /* of the record */
	uint32_t peer_device;	      /* 0 while an outgoing call is unanswered */
	uint64_t deadline_us;	      /* of call_machine_tick(), in the states before ACTIVE */
	uint64_t active_us;
	unsigned n_data;
	size_t data_bytes;
	/* CONTENT_CALL_RING, CONTENT_CALL_ANSWER or 0. The owner sends that and resets this. */
	enum content_kind signal_due;
};

bool call_machine_in_call(const struct call_machine *m);
/* Returns content that refers to the current call. */
struct content call_machine_content(const struct call_machine *m, enum content_kind kind);
/* Returns the outcome to report if this device loses the call, or 0 if it takes no part in one. */
enum quipu_call_outcome call_machine_outcome_if_lost(const struct call_machine *m);
uint64_t call_machine_deadline_us(const struct call_machine *m);

/* The user's actions. call_machine_start() requires that there is no call, and takes the IDs of
 * the queued record. The other two return false if the state does not allow the action. */
void call_machine_start(struct call_machine *m, uint64_t id, const uint8_t mid[CONTENT_MID_LEN],
			uint64_t peer, bool video, uint64_t now_us);
bool call_machine_answer(struct call_machine *m, uint64_t now_us);
bool call_machine_end(struct call_machine *m, bool failed, uint64_t now_us);
/* Ends any call without sending anything. */
void call_machine_abandon(struct call_machine *m);

/* The server has accepted or rejected one of this device's messages. */
void call_machine_on_settled(struct call_machine *m, const uint8_t mid[CONTENT_MID_LEN],
			     bool accepted);
void call_machine_on_ring(struct call_machine *m, const struct call_invitation *ring,
			  uint64_t now_us);
/* Handles authenticated content, ignoring any that does not concern the current call. */
void call_machine_on_content(struct call_machine *m, uint64_t from, uint32_t device,
			     const struct content *c, uint64_t now_us);
void call_machine_tick(struct call_machine *m, uint64_t now_us);

#endif
