/* What the quipuctl commands backup, restore and their subcommands share. */
#ifndef QUIPU_TOOLS_QUIPUCTL_BACKUP_BACKUP_H
#define QUIPU_TOOLS_QUIPUCTL_BACKUP_BACKUP_H

#include "tools/backup/log.h"
#include "tools/quipuctl/common/ctl.h"

#define ABOUT_LOCATION                                                                    \
	"LOCATION is a directory, or s3://BUCKET/PREFIX?key=FILE with the parameters of " \
	"the setting media.store."

/* Documented in backup.c. */
extern struct backup_flags {
	const char *to, *encryption_key; /* NULL if absent */
	uint64_t rate_mib;		 /* per second; 0 is unlimited */
	uint64_t interval_s, snapshot_interval_s;
	bool checksums, follow;
} backup_flags;

/* Prints "LOCATION `outcome`" and a description of a backup whose latest restore point is in the
 * file `latest`. May change `catalog`. Returns CTL_OK. */
int backup_print(const struct ctl *c, const struct backup_store *store, const char *outcome,
		 json_t *catalog, const struct backup_log_item *latest);

#endif
