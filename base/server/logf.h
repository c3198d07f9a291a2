/* Structured logging: one logfmt or JSON line per event, on stderr. A call and its output:
 *
 *   log_event(LOG_INFO, "leader", "shard=%u term=%" PRIu64, shard, term);
 *   ts=2026-01-02T03:04:05.678Z level=info event=leader shard=1 term=2
 *
 * Declare every event in base/server/event.tbl, which generates docs/reference/events.md. Pass
 * values that may contain spaces through log_quote(). Never log message bodies, tokens or keys.
 *
 * While the reader of stderr has stopped, lines are dropped and counted. */
#ifndef QUIPU_BASE_SERVER_LOGF_H
#define QUIPU_BASE_SERVER_LOGF_H

enum log_level { LOG_DEBUG, LOG_INFO, LOG_WARN, LOG_ERROR };

enum log_format { LOG_FORMAT_LOGFMT, LOG_FORMAT_JSON };

/* Call these before starting threads. The JSON format also applies to failed assertions. */
void log_set_level(enum log_level min);
void log_set_format(enum log_format format);

/* Redirects log lines to `sink`, for tests and the simulator. NULL restores stderr. */
void log_set_sink(void (*sink)(void *arg, const char *line), void *arg);
void log_event(enum log_level level, const char *event, const char *fmt, ...)
	__attribute__((format(printf, 3, 4)));

/* Reports the error with which the process is about to exit: as the plain line "PREFIX: REASON",
 * or in the JSON format as the event `exiting`. */
void log_exit_reason(const char *prefix, const char *reason);

/* Returns `s` quoted, escaped and truncated to about 250 bytes. The result is one of four
 * rotating thread-local buffers, so a log line may use at most four calls. */
const char *log_quote(const char *s);

#endif
