/* The auditor service, on shard 0: the credentials that allow reading the log, and the records of
 * operators' actions. Other shards reject its commands and queries.
 *
 * A credential is a name and a random secret, of which the shard stores only the SHA-256 hash.
 * It is valid only in the cluster epoch in which it was granted. A restore or an unsafe recovery
 * can lose a revocation, so the new epoch that they start invalidates all credentials.
 *
 * A QUERY_AUDITOR has no arguments, and returns the input of auditor_table_get(). The
 * `account` of a command or query must be nonzero, and is otherwise ignored. */
#ifndef QUIPU_SERVICES_AUDIT_AUDITORS_H
#define QUIPU_SERVICES_AUDIT_AUDITORS_H

#include "base/crypto/hash.h"
#include "services/command.h"

#define AUDITORS_MAX 64
#define AUDITOR_NAME_MAX 32 /* bytes */
#define AUDITOR_LIFETIME_S (30 * 86400)
#define AUDITOR_LIFETIME_MAX_S (3660 * 86400)
#define OPERATOR_RECORD_MAX (16u << 10) /* bytes of a RECORD_OPERATOR's payload */

struct auditor_credential {
	char name[AUDITOR_NAME_MAX + 1]; /* padded with zeros */
	uint8_t secret_hash[SHA256_LEN];
	uint64_t granted_ms, expires_ms; /* Unix time */
	uint32_t epoch;			 /* the cluster epoch at granted_ms */
};

struct auditor_table {
	unsigned count;
	struct auditor_credential credentials[AUDITORS_MAX]; /* oldest first */
};

/* Returns true for 1 to AUDITOR_NAME_MAX ASCII letters, digits and characters of "-_.@". */
bool auditor_name_valid(const void *name, size_t len);

/* Returns true if the credential is valid at Unix time now_ms, in cluster epoch `epoch`. */
bool auditor_credential_active(const struct auditor_credential *c, uint64_t now_ms, uint32_t epoch);

/* Decodes the result of a query. Returns 0, or ERR_FORMAT and an empty table. */
int auditor_table_get(struct auditor_table *table, const void *p, size_t n);

enum auditor_op {
	/* Stores `credential`, and deletes those that are inactive at its granted_ms and epoch.
	 * ST_EXISTS if the name has another active credential; ST_TOO_LARGE at AUDITORS_MAX. */
	AUDITOR_GRANT = 1,
	/* Deletes the credential named credential.name. ST_NOT_FOUND if there is none. */
	AUDITOR_REVOKE = 2,
	/* Appends a RECORD_OPERATOR with `payload`, and sets result.offset. A retry appends the
	 * record again. Like AUDITOR_REVOKE, it is accepted when the disks are nearly full. */
	AUDITOR_RECORD = 3,
};

struct auditor_cmd {
	enum auditor_op op;
	struct auditor_credential credential;
	struct cursor payload; /* 1 to OPERATOR_RECORD_MAX bytes */
};

/* Appends the `bytes` of a CMD_AUDITOR. */
void auditor_cmd_encode(struct buf *out, const struct auditor_cmd *cmd);

struct service_ops;
extern const struct service_ops auditor_service;

#endif
