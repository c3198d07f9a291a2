// Saves data as a file, through the browser's downloads.
const URL_LIFETIME_MS = 60_000;

export function saveFile(data: BlobPart, name: string): void {
  const href = URL.createObjectURL(new Blob([data], { type: 'application/octet-stream' }));
  Object.assign(document.createElement('a'), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), URL_LIFETIME_MS);
}
