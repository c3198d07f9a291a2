/* A client's profile, HOME/profile.json (mode 0600), holds the user's identity and access
 * token, the gateway addresses and the contact names:
 *
 *   {"version":1, "name":"alice", "account":"4f0c9a1be2d37715", "device":1,
 *    "token":"eyJ...", "gateways":["ws://127.0.0.1:8080"], "ca":"ca.pem",
 *    "contacts":{"bob":"8d11..."}, "blocked":["77ab..."]}
 *
 * "ca" is needed only for wss:// gateways with a private CA. A relative path starts at HOME,
 * the profile directory (quipu --home). */
#ifndef QUIPU_TOOLS_LIB_PROFILE_H
#define QUIPU_TOOLS_LIB_PROFILE_H

#include "base/err.h"

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

#define PROFILE_GATEWAYS_MAX 8
#define PROFILE_NAME_MAX 64 /* buffer size for a user name, including the NUL */

struct profile {
	char *home, *path;
	json_t *json;		  /* the parsed file; owned */
	const char *name, *token; /* borrowed from `json` */
	char *ca;		  /* resolved path of the CA file, or NULL */
	uint64_t account;
	uint32_t device;
	const char *gateways[PROFILE_GATEWAYS_MAX];
	unsigned n_gateways;
};

/* Loads and validates the profile in `home`. Returns 0, ERR_NOT_FOUND, ERR_FORMAT or an I/O
 * error. On success, release `p` with profile_release(). */
int profile_load(struct profile *p, const char *home, struct err *e);

/* Initializes `p` from `json` without writing a file. Takes ownership of `json` even on
 * failure. Returns 0 or ERR_FORMAT. */
int profile_from_json(struct profile *p, const char *home, json_t *json, struct err *e);

/* Creates `home` and any missing parent directories with mode 0700. */
int profile_make_home(const char *home, struct err *e);

/* Replaces profile.json atomically, creating its directory if necessary. */
int profile_save(struct profile *p, struct err *e);

/* Reloads the contact and block lists, which another process may have changed. A long-running
 * program calls this before it modifies and saves the profile. */
void profile_reload_contacts(struct profile *p);
void profile_release(struct profile *p);

/* Resolves a contact name or a hexadecimal account ID. Returns 0 or ERR_NOT_FOUND. */
int profile_resolve_contact(const struct profile *p, const char *name, uint64_t *account,
			    struct err *e);

/* Returns the contact's name, "me" for the user's own account, or the ID in hexadecimal. The
 * result is borrowed from the profile or from one of four rotating static buffers. */
const char *profile_display_name(const struct profile *p, uint64_t account);

/* Returns true if the account is in the contact list. */
bool profile_has_contact(const struct profile *p, uint64_t account);

/* Adds or replaces a contact in memory. Returns 0, or ERR_INVALID for an invalid name. */
int profile_add_contact(struct profile *p, const char *name, uint64_t account, struct err *e);

/* Parses a nonzero account ID of exactly 16 lowercase hexadecimal digits. */
bool account_parse(const char *s, uint64_t *id);

/* Returns true if `s` is a valid user name, which is also safe as a directory name. It may
 * contain letters, digits, '-', '_' and '.', but must not start with '-' or '.' or be an
 * account ID. */
bool user_name_valid(const char *s);

#endif
