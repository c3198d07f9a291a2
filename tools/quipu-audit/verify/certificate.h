/* The certificate of one account's erasure, which `quipu-audit certify` prints. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_VERIFY_CERTIFICATE_H
#define QUIPU_TOOLS_QUIPU_AUDIT_VERIFY_CERTIFICATE_H

#include "tools/quipu-audit/verify/result.h"

/* Counts a verified record if it concerns the account that is to be certified. */
void certificate_count(struct audit_result *result, const struct record *r);

/* Prints the certificate, or why there is none. The log must have passed verification. Returns the
 * exit status. */
int certificate_print(const struct audit_result *result);

#endif
