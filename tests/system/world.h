/* The system simulator: real devices of libquipu, real gateways and a real cluster, in one process
 * and in simulated time. docs/internals/testing.md describes its phases and invariants.
 *
 *	main.c      runs each seed in a process of its own, and prints the coverage
 *	world.c     selects the workloads of a seed and runs the phases
 *	server.c    the gateway and the media service of each node
 *	device.c    the application on a device; host.c is its client/runtime/host.h
 *	hostile.c   a hostile server between the gateways and the devices
 *	account.c   registration and linking, as a user performs them
 *	ledger.c    the messages that users have sent, and the checks of their delivery
 *	workloads/  what users, attackers and the environment do, and the checks that go with it
 *
 * The trace names a device by its user's letter and its own number, as in "b4". */
#ifndef QUIPU_TESTS_SYSTEM_WORLD_H
#define QUIPU_TESTS_SYSTEM_WORLD_H

#include "base/proto/wire.h"
#include "base/server/conf.h"
#include "client/quipu_groups.h"
#include "client/runtime/runtime.h"
#include "tests/lib/media_store_sim.h"
#include "tests/lib/memory_files.h"
#include "tests/lib/sim_faults.h"
#include "tests/system/http_sim.h"
#include "tests/system/sqlite_sim.h"
#include "tests/system/task.h"

#define USERS_MAX 24
#define WORLD_DEVICES_MAX 32 /* of all users, including removed ones */
#define MESSAGES_MAX 4096
#define COUNTERS_MAX 1024
#define PATIENCE_US (15 * MINUTES) /* longest wait for something that must happen eventually */

#define PRINTF(n) __attribute__((format(printf, n, n + 1)))
/* Sets of users and of devices are bit masks. */
#define BIT(x) (1u << (x)->index)

/* ---- Users and devices ------------------------------------------------------------------- */

struct user {
	unsigned index;
	char number[QUIPU_NUMBER_SIZE];
	uint64_t id;		/* 0 until the account is registered */
	struct device *primary; /* NULL until then */
	/* It has created the current identity, which survives in the account's backup. */
	struct device *registered;
	/* Only the workload that created this user acts for it, and its devices are not checked. */
	bool scripted;
	bool busy;		  /* a task is changing the account's devices */
	bool erased;		  /* its erasure has begun */
	bool lost_device;	  /* one of its devices has been retired */
	bool unknown_to_server;	  /* a restore has lost the account, so its number is free */
	bool reregistering;	  /* a new device is taking over the account */
	const char *recovery_key; /* with which that device restores the backup, or NULL */
	uint32_t group_mates;	  /* users with whom it may have shared a group */
	uint32_t accepted;	  /* users whom this user has tried to name, answer or write to */
	uint32_t blocked;	  /* users whom it has ever tried to block */
	/* For each user, when its latest block ended, or UINT64_MAX while one may be in force. */
	uint64_t blocked_until_us[USERS_MAX];
	uint32_t friends; /* contacts in both directions since the setup, whom it never blocks */
};

struct device {
	struct user *user;
	unsigned index;
	char name[8];
	struct quipu *q;     /* NULL while the application is not running */
	unsigned generation; /* changes when the application starts, and when it ends or crashes */
	bool crashed;  /* `q` is about to be closed; nothing that it does now has any effect */
	bool joined;   /* registration or linking has completed */
	bool restored; /* it has registered with a recovery key */
	bool retired;  /* its removal has begun, so that nothing more is expected of it */
	bool missed_messages;  /* it was retired once, or away for longer than the TTL */
	bool switched_off;     /* the application does not restart */
	bool offline;	       /* connections and requests fail at once */
	bool silenced;	       /* connections and requests get no response */
	bool deceived;	       /* a hostile server has given it a reason for a security alert */
	bool got_stale_record; /* the server has replayed a direct message from before a restore */
	const char *withheld;  /* requests that start with this method and path fail, or NULL */
	struct device *linked_by;
	uint64_t joined_us;
	struct sqlite_sim *disk;
	struct memory_files files;
	struct rand rand;
	struct vault *vault;
	struct db *db;
	struct host *host;
	struct sim_conn *conn; /* NULL unless the engine has a connection */
};

/* ---- Messages ---------------------------------------------------------------------------- */

/* What one device shows of a message. */
struct sighting {
	unsigned rows;	  /* in its timeline, at the latest check */
	uint64_t time_ms; /* in that timeline */
	bool placeholder; /* that timeline has it as undecryptable */
	bool unaccepted;  /* and will request it only if the user accepts the conversation */
	bool has_text;	  /* that row is not deleted */
	bool starred;
	unsigned rank;	   /* in the order of that timeline */
	uint64_t state;	   /* hash of its text, reactions and deletion there */
	uint64_t id;	   /* on this device, or 0 */
	uint64_t event_us; /* of the first QUIPU_EVENT_MESSAGE, or 0 */
	/* An event has shown its placeholder, or a resent copy may have been undecryptable. */
	bool announced_undecryptable;
	unsigned event_generation; /* of the device, at the latest one */
};

struct message {
	unsigned number; /* from 1; the text starts with it */
	struct device *from;
	struct user *to; /* NULL in a group */
	uint64_t conversation;
	size_t size;	  /* of the text */
	bool mentions;	  /* the text mentions the recipient */
	bool overtakable; /* it waits for an upload, so later messages may come first */
	uint8_t mid[16];
	uint64_t queued_us;
	uint32_t from_number; /* of the sending device then; UINT32_MAX if it was not running */
	bool from_relinked;   /* that device has shown it under another number */
	bool confirmed; /* the call succeeded before any crash, so the message must not be lost */
	bool cancelled; /* quipu_cancel_message() has succeeded */
	bool predates_restore;
	bool pending_at_restore; /* so its sender may repeat it with another time */
	bool withdrawn;	   /* the sender has cancelled or deleted it, so its text may be gone */
	bool control_lost; /* a control message for it was reported as not resent, with cause */
	/* The latest state that the sender has seen. */
	enum quipu_delivery delivery;
	char problem[40], waiting[40];
	uint32_t must_reach; /* devices, if it is sent */
	uint32_t may_reach;  /* users */
	uint32_t unlisted; /* users that its sender did not list as members while it was pending */
	uint32_t departed; /* users who began to leave its group while it was pending */
	struct sighting on[WORLD_DEVICES_MAX];
};

/* ---- Workloads --------------------------------------------------------------------------- */

enum phase {
	PHASE_SETUP,  /* the first users register and become contacts */
	PHASE_STORM,  /* all workloads and faults run */
	PHASE_CALM,   /* the faults have ended, but other accounts may still misbehave */
	PHASE_FINISH, /* users take the ways out of stuck states, and the results are checked */
};

/* The status is 0 if there is no response. `json` is the body, or NULL if that is not JSON. A
 * workload that replaces it must release the old one. */
struct forged_response {
	unsigned status;
	json_t *json;
};

/* All hooks are optional. Those from setup() to finish() run in tasks, and so may wait. */
struct workload {
	const char *name;
	unsigned percent; /* of the seeds that include it */
	bool hostile;	  /* it plays a hostile server, and so runs only in hostile seeds */
	/* If set, describes an open fault of the product that this workload exposes. The workload
	 * then runs only on request, and every summary names it. */
	const char *known_fault;
	void (*configure)(void); /* may change world.config and world.conf */
	void (*setup)(void);
	/* Performs one action. It is repeated after random pauses, until the storm has ended. */
	void (*step)(void);
	uint64_t pause_us;  /* mean; each seed scales it */
	bool steps_in_calm; /* step() continues through the calm phase */
	void (*calm)(void); /* runs when the steps of the storm have ended */
	void (*finish)(void);
	/* Reports with expect() what is not yet true. It is repeated until everything is. */
	void (*check)(void);
	void (*after_checks)(void); /* runs once, when all checks have first held */
	/* May change the configuration with which the application on `d` is about to start. */
	void (*on_open)(struct device *d, struct runtime_config *config);
	void (*on_event)(struct device *d, const struct quipu_event *event);
	/* These observe the library's internal events, before its modules do. */
	void (*on_delivery)(struct device *d, const struct delivery_event *ev,
			    const struct content *c);
	void (*on_sessions)(struct device *d, const struct sessions_event *ev);
	/* Observes each message that a device transmits, including automatic ones. */
	void (*on_transmit)(struct device *d, uint64_t to, unsigned message_class);
	/* Observes each HTTP request on its way to a gateway. */
	void (*on_request)(struct device *d, const struct http_sim_request *request);
	void (*on_reregistering)(struct user *u);
	/* The cluster is being replaced by a backup, which lacks what happened since backup_us. */
	void (*on_restore)(uint64_t backup_us);
	/* May exempt a message by what the timelines show, before the ledger checks it. */
	void (*before_check)(struct message *m);
	/* For a hostile workload: may change, drop or invent the response to a request. Set
	 * d->withheld to keep the request from the gateways. Downloads are not passed to it. */
	void (*on_response)(struct device *d, const struct client_request *request,
			    struct forged_response *response);
	/* For a hostile workload: may change a frame for the device, or return false to drop it. A
	 * dropped record leaves no gap in the inbox. */
	bool (*on_frame)(struct device *d, struct wire *frame);
	/* May narrow the audience of a message that is about to be sent. */
	void (*on_send)(struct message *m);
	/* Returns true if the workload has given the product a reason for m->problem, or for
	 * leaving the message pending for good. */
	bool (*explains)(const struct message *m);
};

#define WORKLOAD(name) extern const struct workload name##_workload;
#include "tests/system/workloads.tbl"
#undef WORKLOAD
extern const struct workload *const all_workloads[]; /* ends with NULL */

#define FOR_WORKLOADS(w) for (const struct workload *const *w = world.workloads; *w; w++)
#define CALL_WORKLOADS(hook, ...)                         \
	do {                                              \
		FOR_WORKLOADS(w_)                         \
			if ((*w_)->hook)                  \
				(*w_)->hook(__VA_ARGS__); \
	} while (0)

/* ---- The world (world.c) ----------------------------------------------------------------- */

struct counter {
	char name[48];
	uint64_t n;
};

/* The outcome of a seed, in memory that its process shares with the parent. */
struct outcome {
	bool finished;
	char failure[400], workloads[400];
	uint64_t trace_hash;
	struct counter counters[COUNTERS_MAX];
};

struct run_options {
	const char *with, *without; /* names of workloads, separated by commas */
	bool only;		    /* no workloads but those of `with` */
	bool hostile;		    /* at least one workload is hostile */
	bool verbose;
	const char *directory; /* empty, for key files and staged uploads */
};

/* A process runs one seed, so this and the state of the workloads are static. */
extern struct world {
	const struct workload *workloads[64]; /* of this seed; ends with NULL */
	struct sim_cluster_config config;
	struct conf conf; /* of the gateways */
	struct sim_cluster cluster;
	struct sim_faults faults;
	struct store_sim media;
	struct rand rand;
	enum phase phase;
	bool hostile; /* one of the workloads is */
	const char *directory;
	struct user users[USERS_MAX];
	struct device devices[WORLD_DEVICES_MAX];
	struct message messages[MESSAGES_MAX];
	unsigned n_users, n_devices, n_messages, n_restores;
	uint64_t restored_ms; /* the server's Unix time at the latest restore, or 0 */
} world;

#define FOR_USERS(u) for (struct user *u = world.users; u < world.users + world.n_users; u++)
#define FOR_DEVICES(d) \
	for (struct device *d = world.devices; d < world.devices + world.n_devices; d++)
#define FOR_MESSAGES(m) \
	for (struct message *m = world.messages; m < world.messages + world.n_messages; m++)

/* Runs a seed. Call it once per process. */
void world_run(uint64_t seed, const struct run_options *options, struct outcome *out);
bool world_has(const struct workload *workload);

uint64_t now_us(void);
uint64_t random_below(uint64_t n);
bool one_in(unsigned n);
#define PICK(...)                                        \
	((const uint64_t[]){ __VA_ARGS__ }[random_below( \
		sizeof((const uint64_t[]){ __VA_ARGS__ }) / sizeof(uint64_t))])

#define trace(...) sim_trace(&world.cluster.sim, __VA_ARGS__)
/* Records a violation, which ends the run after the current event. */
#define violation(...) sim_cluster_fail(&world.cluster, __VA_ARGS__)
/* In a check() hook, states something that must become true and then stay so. */
void expect(bool condition, const char *fmt, ...) PRINTF(2);
/* Repeats check() until it meets all its expectations. Otherwise records a violation. */
bool eventually(void (*check)(void));
/* Counts an occurrence for the coverage table. */
void count(const char *fmt, ...) PRINTF(1);
void coverage_add(struct counter counters[COUNTERS_MAX], const char *name, uint64_t n);

/* ---- The servers (server.c) -------------------------------------------------------------- */

void servers_init(void);
struct http_port *server_port(unsigned node);
/* Copies the latest verification code that was sent to `number`, or else an empty string. */
void server_read_sms(const char *number, char code[8]);
struct cmd;
/* Proposes a command to the shard of `key`, as the admin API does. Retries until the outcome is
 * known, and returns its status. */
int server_command(uint64_t key, const struct cmd *cmd);
struct keylog_label;
/* Adds a false value to a label in the key log, if the label has exactly `versions`. */
void server_forge_key_log(struct keylog_label label, uint32_t versions);

/* ---- Applications (device.c) ------------------------------------------------------------- */

/* These return NULL if there is no room. A new device is running and has no account. */
struct user *user_new(void);
struct device *device_new(struct user *u);
struct user *user_of(uint64_t id); /* or NULL */

void device_start(struct device *d);
/* Closes the application normally. It stays closed until device_start(). */
void device_switch_off(struct device *d);
/* Records that the device is about to lose its place in the account. */
void device_retire(struct device *d);
/* Returns true if the application is running. After a call into the library, false means that it
 * crashed during the call, whose outcome is then unknown. */
bool device_is_up(const struct device *d);
/* Returns true for a device that has joined its account and is subject to the checks. */
bool device_is_active(const struct device *d);
/* Returns the set of a user's active devices. */
uint32_t devices_of(const struct user *u);
/* Return a random active device that is running, of `u` or of any user, and a random registered
 * user other than `except` who is not scripted. They return NULL if there is none. */
struct device *random_device(const struct user *u);
struct user *random_user(const struct user *except);
/* Waits until the application is running. Returns false if it is switched off. */
bool device_await_up(struct device *d);

#define OUTCOME_UNKNOWN 1 /* the application crashed or was closed before it had the result */
/* Runs an operation of quipu.h and returns its code, QUIPU_ERR_TIMEOUT or OUTCOME_UNKNOWN. The
 * arguments omit the first and the last parameter: AWAIT(d, quipu_block, account, true). */
#define AWAIT(d, function, ...)                                                          \
	({                                                                               \
		struct quipu_op op_ = { 0 };                                             \
		device_await_up(d) ? (function((d)->q __VA_OPT__(, ) __VA_ARGS__, &op_), \
				      device_await_op(d, &op_, #function)) :             \
				     OUTCOME_UNKNOWN;                                    \
	})
int device_await_op(struct device *d, struct quipu_op *op, const char *name);
/* The same for a local call, which does not wait. The application must be running. */
#define CALL(d, function, ...)                                                  \
	({                                                                      \
		struct quipu_error error_ = { 0 };                              \
		int rv_ = function((d)->q __VA_OPT__(, ) __VA_ARGS__, &error_); \
		device_call_result(d, rv_, &error_, #function);                 \
	})
int device_call_result(struct device *d, int rv, const struct quipu_error *error, const char *name);

/* Passes each message of a running device to `each`, in the order of its timeline. */
void device_each_message(struct device *d,
			 void (*each)(struct device *d, const struct quipu_message *row));

/* Sends a request to a random gateway with the access token of `d`, as an application may. `json`
 * and `response` may be NULL. Returns the HTTP status, or 0 if there was no response. */
unsigned device_request(struct device *d, const char *method, const char *path, const char *json,
			struct buf *response);

/* Encrypts and sends any content, without the checks of quipu.h. */
void device_send_content(struct device *d, uint64_t to, struct content *c);

/* host.c */
struct runtime_host *host_open(struct device *d);
const struct attachment_host_ops *host_attachment_ops(void);
/* Ends all network activity, without notifying the server if `silently` is set. */
void host_disconnect(struct device *d, bool silently);
/* Passes a frame to the engine of a connected device. */
void host_deliver(struct device *d, const struct wire *frame);

/* ---- The hostile server (hostile.c) ------------------------------------------------------ */

/* Appends a deliver frame, invented or replayed, to the inbox as this one device sees it. Returns
 * false if the device is not connected. Call it from a task. */
bool hostile_deliver(struct device *d, const struct wire *record);

/* For host.c. The last function returns false if the frame is dropped. */
void hostile_filter_response(struct device *d, const struct client_request *request,
			     struct client_response *response);
void hostile_on_client_frame(struct device *d, struct wire *w);
bool hostile_on_server_frame(struct device *d, struct wire *w);

/* ---- Accounts (account.c) ---------------------------------------------------------------- */

/* Registers the user's number on `d`, and retries until that succeeds. */
void account_register(struct device *d);
/* Creates a scripted user with one device, which may never publish prekeys. Call it in setup(). */
struct device *account_new_scripted(bool with_prekeys);
/* Returns a random user whose identity a workload may end, and makes it busy and a friend of
 * nobody. Returns NULL if there is none. The first two users always remain. */
struct user *account_pick_expendable(void);
/* Erases the account, as its operator does. */
void account_erase_user(struct user *u);
/* Makes one attempt to link `d` to its user's account. Returns true if it has joined. */
bool account_link(struct device *d);
/* Links a new device to `u`, within the limits of the linking workload. Returns it, or NULL. */
struct device *linking_add_device(struct user *u);
/* Removes the devices from the account's list that never joined or are retired, with retries. */
void account_remove_leftovers(struct user *u);
/* Names `other` on a running device, which accepts its messages. Returns the result of CALL(). */
int account_name_contact(struct device *d, struct user *other);

/* ---- The ledger (ledger.c) --------------------------------------------------------------- */

/* Records a direct message. Returns NULL if the ledger is full. */
struct message *message_new(struct device *from, struct user *to);
/* Returns the text, which is valid until the next call. */
const char *message_text(const struct message *m);
/* Records the result of the call that queued the message. */
void message_queued(struct message *m, int rv, const struct quipu_sent *sent);
/* Does all of the above, with quipu_send() on a running device. */
struct message *message_send(struct device *from, struct user *to);
/* The same for a group, with the sets of users who are certainly and possibly its members. */
void message_send_to_group(struct device *from, uint64_t group, uint32_t members,
			   uint32_t possible);
/* Returns the message that a row of a timeline shows, or NULL. */
struct message *message_of(const struct quipu_message *row);
/* Returns the ID of the conversation in which `u` sees a message. */
uint64_t conversation_of(const struct message *m, const struct user *u);
/* A message that is repeated after a restore gets a later place, unless a block drops it. */
bool message_may_keep_first_place(const struct message *m, const struct device *d);
/* Returns true if a hostile server has given `d` a reason for this security alert. */
bool alert_has_cause(const struct device *d, const struct quipu_error *alert);
/* Returns true if `d` reports a row as not resent, and a leap of its clock has given it cause. */
bool is_not_resent_after_leap(const struct device *d, const struct quipu_message *row);
/* Cancels a pending message, if its sender is running. */
void message_cancel(struct message *m);
/* Releases devices from the duty to show a message. Each `reason` is counted in the summary. */
void message_exempt(struct message *m, uint32_t devices, const char *reason);

/* Does so for each message that a device does not show yet, and sets its missed_messages. */
void ledger_exempt_device(struct device *d, const char *reason);

/* Sends a message and records a violation unless all its devices show it within PROBE_US. */
#define PROBE_US (5 * SECONDS)
void message_probe(struct device *from, struct user *to);

void ledger_on_event(struct device *d, const struct quipu_event *event);
/* Updates the sightings of all messages, and expects each active device to be online. */
void ledger_read_timelines(void);
void ledger_check(void);

#endif
