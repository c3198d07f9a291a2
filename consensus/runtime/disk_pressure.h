/* Disk pressure levels, which determine the writes that a node still accepts.
 *
 *   ok, warn   All writes are accepted.
 *   refuse     Commands that add data are rejected. Deletions, offset updates,
 *              checkpoints and votes continue, using the reserved space.
 *   readonly   No new commands are written to the log. The node still records votes,
 *              checkpoint indexes and a new leader's barrier entry, and it applies
 *              committed entries.
 *
 * A level starts at a configured percentage of used space, or when the free space falls below a
 * multiple of the reserve (2 for warn, 1 for refuse, 1/2 for readonly), whichever happens
 * first. To prevent flapping, it ends only when a further 3 % of the disk is free. These
 * functions do no I/O. */
#ifndef QUIPU_CONSENSUS_RUNTIME_DISK_PRESSURE_H
#define QUIPU_CONSENSUS_RUNTIME_DISK_PRESSURE_H

#include <stdint.h>

enum disk_pressure { PRESSURE_OK, PRESSURE_WARN, PRESSURE_REFUSE, PRESSURE_READONLY };
#define PRESSURE_HYSTERESIS_PERCENT 3
/* The reserve is capped at the disk size divided by this value, so that small disks remain
 * usable. */
#define PRESSURE_RESERVE_DIVISOR 8

struct disk_pressure_config {
	unsigned warn, refuse, readonly; /* percent used; 0 or 100 disables the threshold */
	uint64_t reserve;		 /* bytes to keep free for essential writes; 0 for none */
};

/* Returns a static name, or "?" for an invalid level. */
const char *disk_pressure_name(enum disk_pressure level);
/* Returns the effective reserve, in bytes, of a disk of `total` bytes. */
uint64_t disk_pressure_reserve(const struct disk_pressure_config *c, uint64_t total);

/* Returns the number of free bytes below which `level` starts, or 0 if the level is disabled.
 * `level` must not be PRESSURE_OK. */
uint64_t disk_pressure_threshold(const struct disk_pressure_config *c, enum disk_pressure level,
				 uint64_t total);

/* Returns the current level of a disk whose last level was `previous`. */
enum disk_pressure disk_pressure_compute(const struct disk_pressure_config *c,
					 enum disk_pressure previous, uint64_t free_bytes,
					 uint64_t total);

/* Returns the lowest level that a majority of `n` voters does not exceed. Leaders use it
 * because a commit needs only a majority. Sorts `levels`. `n` must be at least 1. */
enum disk_pressure disk_pressure_median(enum disk_pressure *levels, unsigned n);

#endif
