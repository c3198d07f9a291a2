/* The options that the quipuctl commands backup, restore and their subcommands share. */
#ifndef QUIPU_TOOLS_QUIPUCTL_BACKUP_BACKUP_H
#define QUIPU_TOOLS_QUIPUCTL_BACKUP_BACKUP_H

#include <stdbool.h>
#include <stdint.h>

#define ABOUT_LOCATION                                                                    \
	"LOCATION is a directory, or s3://BUCKET/PREFIX?key=FILE with the parameters of " \
	"the setting media.store."

/* Documented in backup.c. */
extern struct backup_flags {
	const char *to, *encryption_key; /* NULL if absent */
	uint64_t rate_mib;		 /* per second; 0 is unlimited */
	bool checksums;
} backup_flags;

#endif
