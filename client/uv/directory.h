/* Opens or creates the files of a device (docs/reference/disk-format.md). Several processes may
 * do so at once. */
#ifndef QUIPU_CLIENT_UV_DIRECTORY_H
#define QUIPU_CLIENT_UV_DIRECTORY_H

#include "client/store/db.h"
#include "client/uv/profile.h"

struct device_directory {
	char *path; /* absolute; NULL if the device is in memory */
	struct vault *vault;
	struct db *db;
	struct device_profile profile; /* as it was when the directory was opened */
	/* The settings in effect: those of the options, or else those of the profile. */
	char *gateways[QUIPU_GATEWAYS_MAX], *ca;
	unsigned n_gateways;
};

/* Returns QUIPU_OK or an error of quipu_open(). Close `d` in either case. */
int device_directory_open(struct device_directory *d, const struct quipu_options *options,
			  struct quipu_error *error);
void device_directory_close(struct device_directory *d);

/* Implements runtime_host_ops.save_account. */
int device_directory_save_account(const struct device_directory *d,
				  const struct quipu_account *account, const char *token,
				  struct err *e);

#endif
