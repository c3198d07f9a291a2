/* The rows of an account's signed device lists, which services/keys/device_list.c writes. */
#ifndef QUIPU_SERVICES_ACCOUNT_DEVICE_LIST_ROWS_H
#define QUIPU_SERVICES_ACCOUNT_DEVICE_LIST_ROWS_H

#include "services/service.h"

enum list_summary_row {
	L_EPOCH = 0,	 /* u32, epoch of the latest device list */
	L_N = 4,	 /* u32, number of devices */
	L_HASH = 8,	 /* 32 bytes, hash of the signed list */
	L_DEVICES = 40,	 /* DEVICES_MAX entries with the LD_* fields */
	LD_NUMBER = 0,	 /* u32 */
	LD_SUITES = 4,	 /* u8, bit mask of cipher suites */
	LD_REMOVED = 5,	 /* u8, 1 if removed after the list was signed */
	LD_IDENTITY = 8, /* 32 bytes, identity key */
	LISTED_DEVICE_SIZE = 40,
	LIST_SUMMARY_ROW = L_DEVICES + DEVICES_MAX * LISTED_DEVICE_SIZE,
};

/* Returns the summary row of the account's latest device list, or NULL. */
uint8_t *device_list_summary(struct fsm *m, uint64_t account);

/* Builds the key of a T_DEVICE_LIST row, and returns its length. */
unsigned device_list_key(uint8_t key[12], uint64_t account, uint32_t epoch);

/* Returns the signed list with this epoch, or NULL. */
const uint8_t *device_list_row(struct fsm *m, uint64_t account, uint32_t epoch, uint32_t *len);

/* Returns the latest signed device list itself, or NULL. */
const uint8_t *device_list_latest(struct fsm *m, uint64_t account, uint32_t *len);

uint32_t device_list_epoch(struct fsm *m, uint64_t account); /* 0 if there is no list */

#endif
