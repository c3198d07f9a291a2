/* The rows of accounts and devices, which all services read.
 *
 * A returned row pointer is valid only until the next access to the store. */
#ifndef QUIPU_SERVICES_ACCOUNT_ACCOUNT_FSM_H
#define QUIPU_SERVICES_ACCOUNT_ACCOUNT_FSM_H

#include "services/account/account.h"
#include "services/service.h"

/* Orders an account's registrations, even across restores (decision 90). A device that an operator
 * has added counts as one. A linked device does not, and has zeros. */
struct rank {
	uint64_t origin; /* `order` of the registration on whose authority this one rests */
	uint64_t order;	 /* device_order(), which decides between equal origins */
} PACKED;

/* The end of the inbox is in the store's index, so that most messages leave this row unchanged. */
struct account_row {
	uint32_t next_device; /* number of the next new device */
	uint32_t n_devices;
	uint64_t floor;	     /* inbox records up to this number are acknowledged or deleted */
	uint64_t created_ms; /* Unix time */
	uint32_t list_epoch; /* device list epoch */
	uint32_t flags;	     /* ACCOUNT_* bits */
	uint32_t devices[DEVICES_MAX]; /* device numbers; 0 is a free slot */
	struct rank latest_rank;       /* the highest so far; it never falls */
} PACKED;
#define ACCOUNT_ERASED 2u	   /* permanently erased */
#define ACCOUNT_HAS_DEVICE_LIST 4u /* has a signed device list */
#define ACCOUNT_HAS_CONTACTS 8u	   /* has a row in T_CONTACTS */
#define ACCOUNT_PUSH 16u	   /* has a device with a push endpoint */
/* The remaining bits hold the number of log segments that the shard had trimmed when
 * account_skip_trimmed() last ran for the account. */
#define ACCOUNT_TRIMS_SHIFT 8

struct device_row {
	uint64_t cursor;		  /* highest acknowledged inbox sequence number */
	uint64_t created_ms;		  /* Unix time */
	uint32_t epoch;			  /* incremented to revoke access tokens */
	uint32_t flags;			  /* DEVICE_REMOVED */
	uint64_t signed_count, signed_id; /* signed requests so far; ID of the latest one */
	uint64_t origin;		  /* of its rank */
} PACKED;
#define DEVICE_REMOVED 1u
#define DEVICE_FIRST_EPOCH 1
#define DEVICE_ANY_EPOCH 0		/* of a removed device whose epoch is unknown */
#define DEVICE_LINKED_EPOCH 0xc0000000u /* the lowest epoch of a linked device, and of no other */

/* Orders an account's devices in time, even across restores. It is 0 for a linked device. */
static inline uint64_t device_order(uint32_t epoch, uint32_t device)
{
	return epoch < DEVICE_LINKED_EPOCH ? (uint64_t)epoch << 32 | device : 0;
}

static inline struct rank device_rank(uint64_t origin, uint32_t epoch, uint32_t device)
{
	return (struct rank){ origin, origin ? device_order(epoch, device) : 0 };
}

static inline bool rank_exceeds(struct rank a, struct rank b)
{
	return a.origin != b.origin ? a.origin > b.origin : a.order > b.order;
}

/* Builds the row key of a device and returns its length. Keys are big-endian, so that the rows
 * of one account are adjacent. */
unsigned account_device_key(uint8_t key[12], uint64_t account, uint32_t device);

/* Returns the account's row, or NULL. Erased accounts keep their row. */
struct account_row *account_get_row(struct fsm *m, uint64_t account);

/* Returns true if the account exists and has not been erased. */
bool account_exists(struct fsm *m, uint64_t account);

/* Returns the device's row, or NULL. Removed devices keep their row. */
struct device_row *account_get_device_row(struct fsm *m, uint64_t account, uint32_t device);

/* Creates an account without devices. Returns ST_OK or ST_EXISTS. */
int account_create(struct fsm *m, uint64_t account);

/* Adds a device with this epoch. *device is the number of a lost device, which must not be active,
 * or else 0 and receives the next one. `origin` is that of its rank, or 0 if it is its own. Returns
 * ST_OK, ST_NOT_FOUND or ST_TOO_MANY_DEVICES. */
int account_add_device(struct fsm *m, uint64_t account, uint32_t epoch, uint64_t origin,
		       uint32_t *device);
/* Returns the epoch for a device that is not added by linking. It rises with each restore, so the
 * token of a lost device is not valid for a later one with the same number. */
uint32_t account_new_device_epoch(struct fsm *m);
/* Returns the successor of a version, which also exceeds all versions that a restore has lost. */
uint64_t account_next_version(struct fsm *m, uint64_t version);
/* Returns the epoch of the restore after which a version was assigned, or 0. */
uint64_t account_version_epoch(uint64_t version);
/* Returns true if only a cluster that was restored later than this one can have assigned the
 * device epoch or the version. */
bool account_is_from_later_restore(struct fsm *m, uint32_t epoch, uint64_t version);
/* Raises `latest_rank` of an existing account to `rank`. */
void account_raise_rank(struct fsm *m, uint64_t account, struct rank rank);

/* Removes a device, runs the hooks and notifies the account's groups. Returns ST_OK or
 * ST_NOT_FOUND. */
int account_remove_device(struct fsm *m, uint64_t account, uint32_t device);
/* Likewise, but leaves it to the caller to notify the account's groups. */
int account_revoke_device(struct fsm *m, uint64_t account, uint32_t device);

/* Erases an account permanently. Returns ST_OK, ST_NOT_FOUND, or ST_EXISTS if it is
 * already erased. */
int account_erase_now(struct fsm *m, uint64_t account, const uint8_t nonce[16]);

/* Sets or clears an ACCOUNT_* bit of an existing account. */
void account_set_flag(struct fsm *m, uint64_t account, uint32_t flag, bool on);

/* Raises `floor` of an existing account to the lowest cursor of its devices, if it has any. */
void account_update_floor(struct fsm *m, uint64_t account);

/* Returns the sequence number of the account's latest inbox record, or 0. It includes the records
 * of the batch that is being applied. */
static inline uint64_t account_inbox_end(struct fsm *m, uint64_t account)
{
	return store_key_assigned(m->store, account);
}

/* Returns the number of records above the floor of an existing account. */
uint64_t account_unacknowledged(struct fsm *m, uint64_t account);

/* Returns the sequence number for the record at `offset`, which the caller must add to the inbox of
 * an existing account. */
uint64_t account_inbox_append(struct fsm *m, uint64_t account, uint64_t offset);

/* Returns the device's epoch, or 0 if the device is unknown or removed. */
uint32_t account_device_epoch(struct fsm *m, uint64_t account, uint32_t device);

/* Returns true if the device exists and its access token has not been revoked. */
bool account_caller_active(struct fsm *m, const struct caller *caller);

/* Returns why a device is not active: ST_DEVICE_LOST if a restore may have lost it or its
 * account, in which case it can be added again, and otherwise ST_DEVICE_REMOVED. */
int account_inactive_status(struct fsm *m, uint64_t account, uint32_t device);
/* Returns the device's cursor, or 0 if the device is unknown. */
uint64_t account_device_cursor(struct fsm *m, uint64_t account, uint32_t device);

/* Returns the number of the last inbox record before the latest registration, or 0. Records up to
 * that number may belong to a previous owner of the account's phone number. */
uint64_t account_previous_owner_end(struct fsm *m, uint64_t account);

/* Appends a server event about `device` (or 0) to the inbox of an existing account. `kind`
 * becomes the record's headers. Both `kind` and `payload` must outlive the batch. */
void account_append_event(struct fsm *m, uint64_t account, uint32_t device, const char *kind,
			  const uint8_t nonce[16], const uint8_t *payload, uint32_t len);

/* How T_ACCOUNT follows a slot move. */
extern const struct table_rule account_table_rule;

#endif
