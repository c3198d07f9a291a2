/* Fixture for the client engine: one device with an in-memory store and a manual clock. The test
 * acts as the gateway: it reads the device's frames with device_expect() and sends frames to the
 * device with gateway_send_*(). All events that the engine reports are recorded. */
#ifndef QUIPU_TESTS_LIB_ENGINE_FIXTURE_H
#define QUIPU_TESTS_LIB_ENGINE_FIXTURE_H

#include "base/proto/wire.h"
#include "client/delivery/engine.h"
#include "tests/lib/store_mem.h"

enum { DEVICE_ACCOUNT = 7, REQUEST_IDS = 1024 };

/* A copy of a delivery_event. */
struct device_event {
	enum delivery_event_type type;
	enum delivery_state state;
	char reason[64];
	uint64_t n, seq, from, to;
	enum client_outcome outcome;
	bool dup, long_absence, no_message;
	uint8_t mid[16];
	uint32_t flags;
	size_t n_records;
};

struct engine_fixture {
	struct clock clock; /* must be first: the clock callbacks cast it to the fixture */
	uint64_t now_us;
	uint64_t server_ms; /* the time in a welcome frame; 0 if it does not matter */
	struct rand rand;
	struct store_mem mem;
	struct delivery_engine *client;
	bool byte_mode;	      /* exchange WebSocket bytes instead of complete frames */
	bool detect_rollback; /* see struct delivery_config */
	bool show_pings;      /* otherwise device_next_frame() responds to pings and skips them */
	struct wire w;	      /* the last frame read from the device */
	struct buf message;   /* the encoded bytes that `w` points into */
	uint64_t request_ids[REQUEST_IDS]; /* of the latest transmissions, by send counter */
	struct device_event *events;
	size_t n_events, cap_events;
};

void engine_fixture_init(struct engine_fixture *d, uint64_t seed);
void engine_fixture_release(struct engine_fixture *d);
void device_open(struct engine_fixture *d);
/* Simulates a crash and restart. The first `survive` unsynced store operations are kept. */
void device_crash(struct engine_fixture *d, size_t survive);
/* Advances the clock and runs the engine's timers. */
void device_advance_ms(struct engine_fixture *d, uint64_t ms);

/* Advances the clock past the reconnect backoff and connects. */
void device_connect(struct engine_fixture *d);
/* Connects and completes the handshake: hello, welcome and caught_up. The session is resumed if
 * the hello contains a cursor. */
void device_go_live(struct engine_fixture *d);
void device_disconnect(struct engine_fixture *d);
/* Decodes the device's next outgoing frame into d->w. Returns false if there is none. */
bool device_next_frame(struct engine_fixture *d);
/* Like device_next_frame(), but aborts unless there is a frame of type t. */
void device_expect(struct engine_fixture *d, enum wire_frame t);
void device_expect_nothing(struct engine_fixture *d);
/* Returns the ID of the outbox entry. */
uint64_t device_send(struct engine_fixture *d, uint64_t to, const char *text);

/* These functions send a frame from the gateway to the device. */
void gateway_send_frame(struct engine_fixture *d, struct wire *w);
void gateway_send_welcome(struct engine_fixture *d, bool resumed, const char *reason, uint64_t n);
void gateway_send_ack(struct engine_fixture *d, uint64_t seq, uint64_t lamport, bool dup);
void gateway_send_deliver(struct engine_fixture *d, uint64_t n, uint64_t lamport);
void gateway_send_deliver_from(struct engine_fixture *d, uint64_t n, uint64_t lamport,
			       uint64_t from, uint32_t flags);
/* Only builds that frame, which is valid until the next call. */
void gateway_make_deliver(struct wire *w, uint64_t n, uint64_t lamport, uint64_t from,
			  uint32_t flags);
/* The error refers to the request `send`, or to the whole session if `send` is NULL. */
void gateway_send_error(struct engine_fixture *d, const struct wire *send, const char *name,
			unsigned status, unsigned code);
void gateway_send_error_retry(struct engine_fixture *d, const struct wire *send, const char *name,
			      unsigned status, unsigned code, uint64_t retry_ms);
void gateway_send_problem(struct engine_fixture *d, const struct wire *send,
			  const struct wire_problem *p, unsigned code, uint64_t retry_ms);
void gateway_send_goodbye(struct engine_fixture *d, unsigned code, uint64_t retry_ms);
void gateway_send_id_frame(struct engine_fixture *d, enum wire_frame t, uint64_t id);

/* Returns the last recorded event of the given type, or NULL. */
const struct device_event *device_last(const struct engine_fixture *d,
				       enum delivery_event_type type);
size_t device_count(const struct engine_fixture *d, enum delivery_event_type type);

#endif
