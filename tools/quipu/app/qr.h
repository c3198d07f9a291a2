/* Displays QR codes in the terminal. */
#ifndef QUIPU_TOOLS_QUIPU_APP_QR_H
#define QUIPU_TOOLS_QUIPU_APP_QR_H

#include "tools/quipu/app/app.h"

/* Prints `text` as a QR code if stdout is a wide enough terminal or --qr was given. Prints
 * nothing with --json or if `text` exceeds 2,953 bytes (version 40-L), so the caller should
 * also print a text form. */
void qr_show(const struct options *o, const char *text);

#endif
