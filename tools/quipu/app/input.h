/* Reads the terminal client's standard input (terminal, pipe or file) while its event loop runs. */
#ifndef QUIPU_TOOLS_QUIPU_APP_INPUT_H
#define QUIPU_TOOLS_QUIPU_APP_INPUT_H

#include "tools/quipu/app/app.h"

/* Of a longer line, only this much is kept. The rest is counted, so that it can be rejected. */
#define INPUT_LINE_MAX (1u << 20)
#define INPUT_ANSWER_SIZE 4096

enum input_unit {
	INPUT_LINE, /* a line, without its newline */
	INPUT_ALL,  /* everything up to the end of the input */
	INPUT_BYTE, /* one byte, which is not NUL-terminated */
};

struct input_item {
	char *text;	  /* NUL-terminated, and valid until the next call of input_*() */
	size_t size;	  /* of `text` */
	uint64_t dropped; /* bytes beyond INPUT_LINE_MAX */
};

/* Takes the next item from the input that has been read. Returns false if it is incomplete, in
 * which case the following app_step() also waits for more input. Never blocks. */
bool input_next(struct app *a, enum input_unit unit, struct input_item *item);

/* Returns true if all input has been taken. */
bool input_ended(void);

/* Waits for one line, without its line end. Fails if the input ends or the line does not fit;
 * `what` names the answer in that error. */
int input_ask(struct app *a, const char *what, char answer[INPUT_ANSWER_SIZE]);

/* Reads a secret from the first line of --pin-file or --passphrase-file, or else like input_ask(),
 * with a prompt and without echo on a terminal. There, `confirm` asks for it twice. The caller
 * wipes the secret. */
int input_ask_secret(struct app *a, const char *what, bool confirm, char secret[INPUT_ANSWER_SIZE]);

/* Wipes the buffer and closes the libuv handle. Call it before app_exit(). */
void input_close(void);

#endif
