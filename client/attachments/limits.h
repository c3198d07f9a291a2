/* Limits on the attachments that other accounts can make this device download, upload and store. */
#ifndef QUIPU_CLIENT_ATTACHMENTS_LIMITS_H
#define QUIPU_CLIENT_ATTACHMENTS_LIMITS_H

#include "client/attachments/catalog.h"
#include "client/content/attachment.h"

struct limits *limits_new(void);

enum budget { BUDGET_DOWNLOAD = 1, BUDGET_RESEND = 2 };

/* Returns true for photos, voice notes and small files. */
bool limits_is_automatic(const struct attachment *a);
/* Returns true if the user has accepted this account's messages in this conversation. */
bool limits_has_consent(struct quipu *q, uint64_t conversation, uint64_t account);
/* Returns true if an automatic download may start now. */
bool limits_may_download(struct quipu *q, const struct attachment_row *row);
/* Returns true if `size` more bytes leave enough space for the database. */
bool limits_has_space(struct quipu *q, uint64_t size);
/* Pauses automatic downloads, because a write has failed. */
void limits_pause_downloads(struct quipu *q, uint64_t ms);
/* Warns once if automatic downloads have paused for lack of space. */
void limits_report_space(struct quipu *q);
/* Returns the steady time from which the account has some of this budget, or 0 if it has now. */
uint64_t limits_exhausted_until(struct quipu *q, enum budget budget, uint64_t account);
void limits_charge(struct quipu *q, enum budget budget, uint64_t account, uint64_t bytes);

#endif
