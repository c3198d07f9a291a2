/* The replicated state of the audit service, for code that runs beside a local replica.
 *
 * Rows of T_CHECKPOINT, whose values are notes (base/proto/msglog.h) unless a type is given:
 *
 *   "head"                    struct audit_state: signers_version, size, witnessed_size (u64 each),
 *                             renewing (u8)
 *   "checkpoint"              the latest checkpoint
 *   "witnessed"               the latest checkpoint of this epoch that witnesses have cosigned
 *   "round"                   see audit_attestation_round() (u64)
 *   "erased"                  see audit_erased_end() (u64)
 *   'a', node (be u32)        the size and round of the node's latest attestation (u64 each)
 *   's', version (be u64)     a signer set */
#ifndef QUIPU_SERVICES_AUDIT_AUDIT_FSM_H
#define QUIPU_SERVICES_AUDIT_AUDIT_FSM_H

#include "base/proto/msglog.h"
#include "consensus/fsm/fsm.h"

struct audit_state {
	uint64_t signers_version; /* 0 before the first checkpoint */
	uint64_t size, witnessed_size;
	bool renewing; /* see audit_renew_checkpoint in audit.tbl */
};

struct audit_state audit_get_state(struct fsm *m);

/* Returns the latest checkpoint, or an empty cursor. It is valid until the next row access. */
struct cursor audit_get_checkpoint(struct fsm *m);

/* Reads the current signer set. Returns false, with `set` zeroed, if there is none. */
bool audit_get_signers(struct fsm *m, struct msglog_signers *set);

/* Computes the root of the first `size` records from the local tree. Returns false if the log is
 * shorter or the hashes are not stored. */
bool audit_compute_root(struct fsm *m, uint64_t size, tlog_hash root);

/* Lowers the Unix time *time_ms to that of the record after the first `size`, if there is one.
 * Returns false if that record cannot be read. */
bool audit_limit_time(struct fsm *m, uint64_t size, uint64_t *time_ms);

/* Returns the round whose attestations count. Each signer set starts a round, and so can an
 * attestation. */
uint64_t audit_attestation_round(struct fsm *m);

/* Returns true if the log has such an attestation of the node, or a later one. */
bool audit_is_attested(struct fsm *m, uint32_t node, uint64_t size, uint64_t round);

/* Returns the greatest size that all signers have attested in one round, or 0. */
uint64_t audit_erased_end(struct fsm *m);

#endif
