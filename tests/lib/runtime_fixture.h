/* Fixture for the modules of libquipu: a real runtime, session manager and engine on an in-memory
 * database, with a manual clock and a host that has no network. The test plays the part of the
 * server and of the other devices by injecting the events that the engine would report after
 * decryption. */
#ifndef QUIPU_TESTS_LIB_RUNTIME_FIXTURE_H
#define QUIPU_TESTS_LIB_RUNTIME_FIXTURE_H

#include "client/runtime/runtime.h"
#include "tests/lib/memory_files.h"

#define RUNTIME_FIXTURE_ACCOUNT 0x100 /* the fixture is its device 1 */

/* One application on the fixture's database. */
struct runtime_process {
	struct memory_host host; /* must be first */
	struct runtime_fixture *fixture;
	struct quipu *q;
	bool woken;
	/* One line per message event, such as "message hello". See runtime_fixture_events(). */
	struct buf events;
	void (*on_event)(struct quipu *q, const struct quipu_event *event, void *arg); /* or NULL */
	bool withhold_acks;   /* otherwise a consumer acknowledges each event in its callback */
	uint64_t cursor;      /* of the last event about a message */
	const char *defer_at; /* the text of a message for which it calls quipu_defer_messages() */
};

/* An attachment's request, which the test may answer with runtime_fixture_respond(). */
struct runtime_transfer {
	char path[80]; /* empty if the slot is free */
	struct attachment_stream stream;
};

struct runtime_fixture {
	struct clock clock; /* must be first */
	uint64_t now_ms;
	int64_t clock_error_ms;	 /* of the device's wall clock */
	uint64_t lamport, inbox; /* the last numbers that the fixture assigned */
	struct rand rand;
	struct content_format format; /* change it only before runtime_fixture_restart() */
	struct vault *vault;
	struct db *db;
	struct memory_files files;
	struct attachment_host_ops attachment_ops;
	struct runtime_transfer transfers[8];
	struct {
		void (*done)(void *arg, const struct client_response *response, const char *error);
		void *arg;
	} last_request; /* other than a transfer; the test may complete it */
	struct runtime_process *lock_holder;
	bool lock_wanted;	     /* the holder is asked to hand the device over */
	unsigned in_flight;	     /* HTTP requests that were started and not canceled */
	unsigned requests, discards; /* calls of request() and discard_connections() */
	struct runtime_process main; /* holds the device */
	struct quipu *q;	     /* main.q */
};

void runtime_fixture_init(struct runtime_fixture *f, uint64_t seed);
void runtime_fixture_release(struct runtime_fixture *f);
/* Closes the main process, advances the clock, and opens it again. */
void runtime_fixture_restart(struct runtime_fixture *f, uint64_t down_ms);
/* Advances the clock, and runs the main process until it is idle. */
void runtime_fixture_advance(struct runtime_fixture *f, uint64_t ms);
/* Completes the handshake of the engine, with an empty inbox. Nothing else is ever transmitted. */
void runtime_fixture_go_live(struct runtime_fixture *f);

/* Opens, runs and closes a process that does not hold the device. `consumer` may be NULL. */
void runtime_process_open(struct runtime_process *p, struct runtime_fixture *f,
			  const char *consumer);
void runtime_process_run(struct runtime_process *p);
void runtime_process_close(struct runtime_process *p);
/* Runs the process, and returns the events since the last call. */
const char *runtime_fixture_events(struct runtime_process *p);

/* Returns a record with the next Lamport timestamp and inbox number, the current time and a random
 * message ID. A group ID as `conversation` makes it a group record. */
struct client_record runtime_fixture_record(struct runtime_fixture *f, uint64_t from,
					    uint64_t conversation);
/* Delivers a record without running the runtime. `c` may be NULL; otherwise it determines the
 * class, and gets the record's message ID. */
void runtime_fixture_deliver(struct runtime_fixture *f, struct client_record r, struct content *c);
/* Like that, with a decrypted body that need not be valid. */
void runtime_fixture_deliver_encoded(struct runtime_fixture *f, struct client_record r,
				     struct bytes body);
void runtime_fixture_engine_event(struct runtime_fixture *f, const struct delivery_event *ev);
/* Reports the outcome of a queued message: accepted now if `problem` is NULL, or else rejected
 * without a timestamp. The engine's own outbox keeps the entry. */
void runtime_fixture_settle(struct runtime_fixture *f, uint64_t id, const char *problem);
/* Like that, but accepted with this server time. */
void runtime_fixture_accept_at(struct runtime_fixture *f, uint64_t id, uint64_t server_ms);

/* Completes a transfer with a status and a body, without running the runtime. */
void runtime_fixture_respond(struct runtime_transfer *t, unsigned status, struct bytes body);

/* Queues a text, and returns its ID. */
uint64_t runtime_fixture_send(struct runtime_fixture *f, uint64_t to, const char *text);
/* Describes a page, one word per message: its text, or "-" if deleted, "?" if undecryptable, "!" if
 * unsupported, "#" if corrupt, "gap:1-2", "timer:60" or "change:3" (the epoch). An edit adds "*",
 * each reaction "+emoji", and a rejection "/problem". Valid until the next call. */
const char *runtime_fixture_page(struct quipu *q, struct quipu_query query);

#endif
