/* The functions that the files of client/account/ share. The module implements registration,
 * settings, devices, discovery and key verification for client/quipu.h and quipu_devices.h. */
#ifndef QUIPU_CLIENT_ACCOUNT_ACCOUNT_H
#define QUIPU_CLIENT_ACCOUNT_ACCOUNT_H

#include "base/proto/keylog_proof.h"
#include "client/runtime/runtime.h"

#define VERIFICATION_MAX 600 /* characters in a verification ID */

/* A request to move the account to a verified number. */
struct number_change {
	char number[QUIPU_NUMBER_SIZE];
	char verification[VERIFICATION_MAX + 1];
};

struct account {
	struct registration *registration; /* between quipu_register_start() and its completion */
	struct pending_link *pending_link; /* between the steps of linking this device */
	bool changing_devices;		   /* a device is being added or removed */
	bool offering_role;		   /* quipu_transfer_primary() is in progress */
	struct {
		bool running;
		uint64_t check_us; /* monotonic time of the next check whether it is due */
	} snapshot;
	struct {
		bool checked;	   /* this process has inspected the cache */
		bool wanted;	   /* a background request is due */
		bool lost;	   /* a restore may have lost the cached settings */
		bool fetching;	   /* a background request is in progress */
		uint64_t retry_us; /* no background request starts before this time */
	} settings;
	struct {
		bool running;
		bool not_cosigned; /* the cause of the last attempt's failure */
		unsigned restarts;
		uint64_t check_us; /* monotonic time of the next check whether an audit is due */
	} monitor;
	struct {
		bool running;
		uint64_t check_us; /* monotonic time of the next comparison with the server's */
		uint64_t checksum; /* of their descriptions, as last reported */
	} devices;
};

/* The first member of the operations that use the two steps below. They need RUNTIME_DEVICE, and
 * their poll hook is account_op_poll(). A step calls `next` when it is complete. */
struct account_op {
	struct runtime_op common;
	void (*next)(struct account_op *op);
	const char *publish_error; /* not NULL while waiting for the session manager */
	unsigned snapshot_attempts;
};

/* account.c */

/* Waits until the session manager has published the device list and the prekeys. If several
 * attempts fail, the operation fails with a message that starts with `error`. */
void account_await_publication(struct account_op *op, const char *error,
			       void (*next)(struct account_op *op));
void account_op_poll(struct runtime_op *op);

/* Returns true while a lookup of this account would miss a list that is being published. If the
 * server rejects that list, lookups proceed without it. */
bool account_awaits_publication(const struct quipu *q);
void account_fail_unlisted(struct runtime_op *op);

/* Fails an operation with a copy of `error`. */
void account_op_fail(struct runtime_op *op, const struct quipu_error *error);

/* Ends `op`, and lets `successor`, which was started with `attempt`, report the outcome to the
 * user. An operation can thus wait without the device lock before it needs that. If `successor` is
 * NULL, fails `op` with the attempt's error and returns false. */
bool account_op_hand_over(struct account_op *op, struct account_op *successor,
			  const struct quipu_op *attempt);

/* Copies the user's name for a new device. NULL keeps the name of a stopped device. If the name is
 * invalid, rejects the operation and returns its error code. */
int account_copy_name(struct quipu *q, char out[QUIPU_NAME_MAX + 1], const char *name,
		      struct quipu_op *user);

/* snapshot.c */

/* Merges the server's snapshot of the account state, and replaces it if it lacks local changes. A
 * failure causes a warning at most. */
void snapshot_sync(struct account_op *op, void (*next)(struct account_op *op));
void snapshot_poll(struct quipu *q);
void snapshot_on_restore(struct quipu *q);

/* devices.c */

/* Call it only while the device is connected. */
void devices_poll(struct quipu *q);
/* Fails with QUIPU_ERR_DENIED unless this is the primary device, and with QUIPU_ERR_BUSY if it has
 * offered its role, because the offer would lack a later change. `action` is a verb phrase. */
int devices_require_primary(struct quipu *q, const char *action, struct quipu_error *error);

/* find.c: starts a background lookup of a number that an account has claimed. Returns false if it
 * could not; otherwise numbers_on_check_ended() follows. */
bool find_check_claim(struct quipu *q, const char *e164, uint64_t claimant);

/* numbers.c */

/* Records that the key log leads from a number to `holder`, which is 0 if nothing was proven.
 * `claimant` is that of find_check_claim(), or 0 for a lookup by the user. */
void numbers_on_lookup(struct quipu *q, const char *e164, uint64_t holder, uint64_t claimant);
void numbers_on_check_ended(struct quipu *q, bool failed);
/* Call it when this account's number, or its visibility, may have changed. */
void numbers_on_own_change(struct quipu *q);

/* monitor.c */

/* Copies the number that this device has registered, or "". Returns true if the last audit has
 * found it listed. */
bool monitor_get_number(struct quipu *q, char e164[QUIPU_NUMBER_SIZE]);

/* Makes the next audit start from the beginning. `number` is the account's, or empty. */
void monitor_restart(struct quipu *q, const char *number);
/* Audits another number from now on, and forgets the pending change. */
void monitor_change_number(struct quipu *q, const char *number);
/* Store and load the change of the number whose outcome is unknown. A change with empty strings
 * stands for none, for which the getter returns false. */
void monitor_set_pending_change(struct quipu *q, const struct number_change *change);
bool monitor_get_pending_change(struct quipu *q, struct number_change *change);
/* Pass the audits of this account to the next primary device. */
void monitor_export(struct quipu *q, struct buf *out);
void monitor_import(struct quipu *q, struct bytes exported);
/* Call it for the proof of each lookup, so that the audits can report when it no longer holds.
 * `account` is 0 if the number is not listed. */
void monitor_on_number_proven(struct quipu *q, const uint8_t tag[16], uint64_t account,
			      const struct keylog_result *r);
/* Starts the daily audit if it is due. */
void monitor_start(struct quipu *q);
void monitor_warn_if_failing(struct quipu *q);
/* Audits the labels from their start, after a restore or a reset has replaced the key log. */
void monitor_on_new_log(struct quipu *q);
void monitor_poll(struct quipu *q);
uint64_t monitor_deadline_us(struct quipu *q);

/* settings.c */
void settings_poll(struct quipu *q);
uint64_t settings_deadline_us(struct quipu *q);
void settings_on_restore(struct quipu *q);
/* Keeps a hidden number from being listed before the settings have returned. */
void settings_on_replay(struct quipu *q, json_t *request);
/* Reads the cached setting and its version. Returns false if this device has never fetched it. */
bool settings_get_discovery(struct quipu *q, bool *discovery, uint64_t *version);
/* Returns true if the privacy settings are known to allow sharing presence. If they are unknown
 * or old, the holder fetches them in the background. */
bool account_shares_presence(struct quipu *q);

/* Returns the number that is being registered, or an empty string. */
const char *registration_number(const struct account *a);
/* Does the work of quipu_register_restore(). If `key` is not NULL, *choice is then valid until the
 * registration continues. */
int registration_choose_backup(struct quipu *q, const char *key,
			       const struct backup_choice **choice, struct quipu_error *error);
/* Returns true while an operation of the user registers or changes the number. Only that operation
 * may then send and settle the pending change. */
bool registration_is_running(const struct account *a);
/* Sends the pending change of the number as the request of `op`. It is idempotent. */
void registration_send_change(struct runtime_op *op, uint32_t delay_ms,
			      void (*done)(struct runtime_op *op,
					   const struct runtime_response *r));
/* If the response shows the outcome of an interrupted change, records it, reports it in a security
 * event, and returns true. */
bool registration_settle_change(struct quipu *q, const struct runtime_response *r);
/* registration.c and link.c: wipe and free the state of an unfinished setup. */
void registration_discard(struct account *a);
void link_discard(struct account *a);

#endif
