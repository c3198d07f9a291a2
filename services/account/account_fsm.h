/* The rows of accounts and devices, which all services read. */
#ifndef QUIPU_SERVICES_ACCOUNT_ACCOUNT_FSM_H
#define QUIPU_SERVICES_ACCOUNT_ACCOUNT_FSM_H

#include "services/service.h"

enum account_row {
	A_NEXT_DEVICE = 0, /* u32, next number to give */
	A_N_DEVICES = 4,   /* u32 */
	A_LAST_N = 8,	   /* u64, last inbox number */
	A_FLOOR = 16,	   /* u64, lowest cursor of its devices, or what is gone */
	A_CREATED = 24,	   /* u64, ms */
	A_LIST = 32,	   /* u32, device list epoch */
	A_FLAGS = 36,	   /* u32, ACCOUNT_*; from ACCOUNT_TRIMS on P_TRIMS when
			       somebody last looked what is gone of it */
	A_DEVICES = 40,	   /* DEVICES_MAX x u32, numbers, 0: free */
	ACCOUNT_ROW = 64,
};
#define ACCOUNT_HELD 1u	  /* audit hold: nothing of it goes */
#define ACCOUNT_ERASED 2u /* for good */
#define ACCOUNT_LISTED 4u /* has a signed device list */
#define ACCOUNT_PEOPLE 8u /* has a row that says whom it knows */
#define ACCOUNT_PUSH 16u  /* some device has a place where it can be woken */
#define ACCOUNT_TRIMS 8	  /* bits to shift */

enum device_row {
	D_CURSOR = 0,  /* u64, highest number acknowledged */
	D_CREATED = 8, /* u64, ms */
	D_EPOCH = 16,  /* u32, raised to revoke */
	D_FLAGS = 20,  /* u32, DEVICE_REMOVED */
	DEVICE_ROW = 24,
};
#define DEVICE_REMOVED 1u

/* Keys are big endian, so that rows of one account are neighbours in order.  12 */
unsigned machine_device_key(uint8_t key[12], uint64_t account, uint32_t device);
uint8_t *machine_account(struct machine *m, uint64_t account);
uint8_t *machine_device_row(struct machine *m, uint64_t account, uint32_t device);
/* As the commands of these names do: ST_. */
int machine_add_account(struct machine *m, uint64_t account);
int machine_add_device(struct machine *m, uint64_t account, struct result *r);
int machine_remove_device(struct machine *m, uint64_t account, uint32_t device);
int machine_apply_cursor(struct machine *m, const struct cmd *c);
/* After a device's cursor has changed. */
void machine_floor(struct machine *m, uint64_t account);

/* Last inbox number of an account, 0 when there is none or no account. */
uint64_t machine_inbox_end(struct machine *m, uint64_t account);
/* Highest inbox number a device has acknowledged. */
bool machine_device(struct machine *m, uint64_t account, uint32_t device, struct result *r);

#endif
