/* Keeps a slow reader of the terminal client's standard output from blocking the event loop.
 *
 * In `quipu follow | while read ...; do quipu send ...; done`, the reader waits for a command that
 * needs the first process to hand over the device. Blocking on the pipe would be a deadlock. */
#ifndef QUIPU_TOOLS_QUIPU_APP_OUTPUT_H
#define QUIPU_TOOLS_QUIPU_APP_OUTPUT_H

enum output_state { OUTPUT_WRITTEN, OUTPUT_PENDING, OUTPUT_FAILED };

/* Replaces `stdout` by a stream that collects its output in memory. */
void output_begin(void);
/* Writes as much of the collected output as is possible without blocking. */
enum output_state output_flush(void);
/* Restores `stdout`, and writes the rest to it. */
void output_end(void);

#endif
