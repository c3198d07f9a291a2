/* The auditor service, on shard 0: the credentials that allow reading the log, and the records of
 * operators' actions. Other shards reject its commands and queries.
 *
 * A credential is a name and a random secret, of which the shard stores only the SHA-256 hash.
 * It is valid only in the cluster epoch in which it was granted. A restore or an unsafe recovery
 * can lose a revocation, so the new epoch that they start invalidates all credentials. */
#ifndef QUIPU_SERVICES_AUDIT_AUDITORS_H
#define QUIPU_SERVICES_AUDIT_AUDITORS_H

#include "base/clock.h"
#include "base/crypto/hash.h"
#include "services/operation.h"

#define AUDITORS_MAX 64
#define AUDITOR_NAME_MAX 32 /* bytes */
#define AUDITOR_LIFETIME_S (30 * 86400)
#define AUDITOR_LIFETIME_MAX_S (3660 * 86400)
#define OPERATOR_RECORD_MAX (16u << 10) /* bytes of a RECORD_OPERATOR's payload */

#define TABLE "services/audit/auditors.tbl"
#include "services/operation_declare.inc"

struct auditor_table {
	unsigned count;
	struct auditor_credential credentials[AUDITORS_MAX]; /* oldest first */
};

/* Returns true for 1 to AUDITOR_NAME_MAX ASCII letters, digits and characters of "-_.@". */
bool auditor_name_valid(const void *name, size_t len);

/* Returns true if the credential is valid at Unix time now_ms, in cluster epoch `epoch`. */
bool auditor_credential_active(const struct auditor_credential *c, uint64_t now_ms, uint32_t epoch);

/* Decodes the credentials of auditor_list. Returns 0, or ERR_FORMAT and an empty table. */
int auditor_table_get(struct auditor_table *table, struct bytes list);

struct service_ops;
extern const struct service_ops auditor_service;

#endif
