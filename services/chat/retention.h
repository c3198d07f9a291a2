/* The rules by which a shard decides which message records it may delete. */
#ifndef QUIPU_SERVICES_CHAT_RETENTION_H
#define QUIPU_SERVICES_CHAT_RETENTION_H

#include "services/service.h"

/* The first byte of a summary. A struct dedupe_result follows, or an account and a floor (u64). */
enum summary_kind { SUMMARY_ACK, SUMMARY_FLOOR };

extern const struct fsm_retention_ops chat_retention;

/* Implements fsm_retention_ops.classify. A record is dead once it has expired or all devices
 * have acknowledged it, unless it awaits fan-out. */
enum retain_verdict chat_classify_record(struct fsm *m, const struct record_summary *f,
					 uint64_t now_ms, uint64_t ttl_ms);

#endif
