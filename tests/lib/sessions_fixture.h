/* Fixture for the session manager: several complete clients (engine, encryption and a crashable
 * in-memory store) connected to a mock server, without sockets. The server keeps device lists,
 * a key log, prekeys, inboxes and one group, and can inject faults. It records the traffic so that
 * tests can search it for leaked plaintext. */
#ifndef QUIPU_TESTS_LIB_SESSIONS_FIXTURE_H
#define QUIPU_TESTS_LIB_SESSIONS_FIXTURE_H

#include "base/proto/devlist.h"
#include "base/proto/group_rules.h"
#include "base/proto/prekey.h"
#include "client/sessions/manager.h"
#include "tests/lib/keylog_model.h"
#include "tests/lib/store_mem.h"

enum { FIXTURE_DEVICES_MAX = 6 };

/* Requests whose path contains `path`, unless that is NULL, get this response from a proxy. */
struct fixture_outage {
	const char *path, *body;
	unsigned status, failures;
};

struct test_device {
	struct clock clock; /* must be first: the clock callbacks cast it to the device */
	struct sessions_fixture *fixture;
	uint64_t account;
	uint32_t device;
	struct rand rand;
	struct sign_key ik; /* identity key; set only by fixture_link_device() */
	struct store_mem mem;
	struct vault *vault;
	struct session_manager *sessions;
	struct delivery_engine *client;
	uint64_t clock_ahead_ms; /* of its wall clock */
	bool offline, connected;
	bool never_caught_up; /* the server withholds that frame */
	bool removed;	      /* removed on the server, but still in the account's device list */
	uint64_t delivered_n; /* highest inbox number delivered on this connection */
	struct buf received;  /* see received_text() */
	unsigned settled, rejected; /* sends that were settled, and those among them rejected */
	unsigned identity_events, device_list_events, alarms,
		unreadable;		   /* session manager events */
	unsigned conflicts, withdrawn;	   /* likewise */
	unsigned rows_restored, rows_lost; /* likewise */
	unsigned keys_missed;	      /* unreadable messages that still wait for their sender key */
	char alarm[128];	      /* reason of the last alarm */
	char problem[32];	      /* problem type of the last rejected send */
	unsigned group_changes_done;  /* completed group changes that this device requested */
	char group_reject_reason[32]; /* reason why its last group change was rejected */
	/* While delay_responses is set, the server handles this device's next REST request but
	 * the response stays in transit. WebSocket traffic continues and can overtake it. */
	bool delay_responses;
	struct fixture_outage outage;
	/* If set, this device sees it instead of the real one. */
	const struct keylog_model *key_log;
	struct {
		bool in_transit;
		unsigned status;
		struct buf body;
	} response;
};

struct prekey_pool { /* the prekeys that the server holds for one device */
	uint64_t account;
	uint32_t device;
	struct prekeys keys;
	unsigned next_one_time, next_kem;
};

struct inbox_record {
	uint64_t to, n, from, seq, lamport, group, time_ms;
	uint32_t device, list, flags, ttl;
	uint8_t cls, mid[16];
	struct buf body, keys; /* `keys` is CBOR */
	bool pointer;	       /* delivered without its body, which the client fetches by offset */
};

struct sessions_fixture {
	uint64_t now_us, lamport;
	unsigned n;
	struct test_device devices[FIXTURE_DEVICES_MAX];
	struct prekey_pool prekey_pools[FIXTURE_DEVICES_MAX];
	/* Device lists are stored at the index of the account's first device. */
	struct buf lists[FIXTURE_DEVICES_MAX]; /* the newest list */
	struct keylog_model key_log;
	struct inbox_record *records;
	size_t n_records, cap_records;
	unsigned prekey_claims, list_requests, rejected_sends;
	uint64_t group; /* the server supports only one group */
	struct groupstate group_state;
	struct buf changes;		 /* the group's changes, each with a length prefix */
	unsigned changes_per_page;	 /* or 0 for no limit */
	uint64_t false_time_ms;		 /* if not 0, the server stamps records with this time */
	uint32_t record_flags;		 /* added to the flags of each delivered record */
	unsigned refused_action;	 /* group changes of this kind get status 503 */
	unsigned drop_acks;		 /* number of acks to drop */
	unsigned drop_change_responses;	 /* number of responses to group changes to drop */
	uint64_t full_mailbox_account;	 /* receives pointers instead of group messages */
	unsigned drop_sender_keys;	 /* number of sender key messages to ack but not deliver */
	uint64_t unacknowledged_keys_to; /* an account for which those are ignored altogether */
	unsigned corrupt_sender_keys;	 /* number of sender key messages to corrupt */
	struct buf traffic; /* all frames in both directions, and all REST request bodies */
};

/* Creates n devices. The device at index i is device 1 of its own account, 0x100 + i. */
void sessions_fixture_init(struct sessions_fixture *f, unsigned n, uint64_t seed);
void sessions_fixture_release(struct sessions_fixture *f);
/* Opens the session manager and the engine of device i on its existing store. */
void fixture_open_device(struct sessions_fixture *f, unsigned i);
/* Crashes and restarts device i. The first `survive` unsynced store operations are kept. */
void fixture_crash_device(struct sessions_fixture *f, unsigned i, size_t survive);
/* Runs the devices and the server until all are idle, without advancing the clock. */
void fixture_run(struct sessions_fixture *f);
/* Delivers the response that is in transit to device i, if any, then calls fixture_run(). */
void fixture_deliver_response(struct sessions_fixture *f, unsigned i);
/* Advances the clock, then calls fixture_run(). */
void fixture_advance_ms(struct sessions_fixture *f, uint64_t ms);
/* Queues a text from device `from` to the account of device `to`. */
void fixture_send_text(struct sessions_fixture *f, unsigned from, unsigned to, const char *text);
/* Requests a group change from device `from`. If bit i of `members` is set, the account of device
 * i is a target of the change. */
void fixture_change_group(struct sessions_fixture *f, unsigned from, uint64_t group,
			  enum groupchange_action action, unsigned members);
/* Like that, to create the group, whose ID becomes f->group. */
void fixture_create_group(struct sessions_fixture *f, unsigned from, unsigned members);
/* Resets device i and links it to the account of device `primary`. */
void fixture_link_device(struct sessions_fixture *f, unsigned i, unsigned primary);
void fixture_send_group_text(struct sessions_fixture *f, unsigned from, uint64_t group,
			     const char *text);
/* Removes device i on the server without updating its account's signed device list. */
void fixture_remove_device(struct sessions_fixture *f, unsigned i);
/* Deletes the device lists of the account of device i on the server, as its erasure does. */
void fixture_erase_lists(struct sessions_fixture *f, unsigned i);
/* Returns the texts that the device has received, one per line. An undecryptable message appears
 * as "?", a malformed one as "!", and the answer to a resend request as "resent". */
const char *received_text(struct test_device *p);

#endif
