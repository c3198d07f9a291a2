/* The rows of an account's signed device lists, which services/keys/device_list.c writes. */
#ifndef QUIPU_SERVICES_ACCOUNT_DEVICE_LIST_ROWS_H
#define QUIPU_SERVICES_ACCOUNT_DEVICE_LIST_ROWS_H

#include "services/service.h"

struct listed_device {
	uint32_t number;
	uint8_t suites;	 /* bit mask of cipher suites */
	uint8_t removed; /* 1 if removed after the list was signed */
	uint16_t zero;
	uint8_t identity[32];
} PACKED;

struct list_summary {
	uint32_t epoch; /* of the latest device list */
	uint32_t n_devices;
	uint8_t hash[32]; /* of the signed list */
	struct listed_device devices[DEVICES_MAX];
} PACKED;

/* Returns the summary row of the account's latest device list, or NULL. */
struct list_summary *device_list_summary(struct fsm *m, uint64_t account);

/* Builds the key of a T_DEVICE_LIST row, and returns its length. */
unsigned device_list_key(uint8_t key[12], uint64_t account, uint32_t epoch);

/* Returns the signed list with this epoch, or NULL. */
const uint8_t *device_list_row(struct fsm *m, uint64_t account, uint32_t epoch, uint32_t *len);

/* Returns the latest signed device list itself, or NULL. */
const uint8_t *device_list_latest(struct fsm *m, uint64_t account, uint32_t *len);

uint32_t device_list_epoch(struct fsm *m, uint64_t account); /* 0 if there is no list */

#endif
