// How an attachment is presented. All of its fields are chosen by the sender.
import type { Attachment } from '../engine/api';
import { t } from '../i18n';
import { plainName } from '../ui/text';

export const VOICE_NOTE_NAME = 'voice-note';

export type Kind = 'photo' | 'gif' | 'video' | 'voice' | 'audio' | 'file';

/** Only raster formats count as photos. SVG and HTML are plain files, and are never rendered. */
export function kindOf({ mediaType, name }: Pick<Attachment, 'mediaType' | 'name'>): Kind {
  const type = mediaType.toLowerCase().split(';')[0];
  if (type === 'image/gif') return 'gif';
  if (/^image\/(jpeg|png|webp|avif)$/.test(type)) return 'photo';
  if (/^video\/(mp4|quicktime|webm|x-matroska|ogg)$/.test(type)) return 'video';
  if (!type.startsWith('audio/')) return 'file';
  return name.startsWith(`${VOICE_NOTE_NAME}.`) ? 'voice' : 'audio';
}

export const isVisual = (file: Pick<Attachment, 'mediaType' | 'name'>) =>
  ['photo', 'gif', 'video'].includes(kindOf(file));

/** Returns a name without invisible characters and path syntax, for display and for saving. */
export const safeName = (name: string): string =>
  plainName(name)
    .replace(/[\u061c\u200b\u200e\u200f\u2060-\u206f\ufeff/\\:*?"<>|]/g, '_')
    .replace(/[. ]+$/, '')
    .replace(/^[.-]/, '_') || t('media.kind.file');

/** Splits a name before the dot of its extension, if it has one. */
export function splitName(name: string): [base: string, extension: string] {
  const extension = /(?<=.)\.[^.\s]{1,12}$/.exec(name)?.[0] ?? '';
  return [name.slice(0, name.length - extension.length), extension];
}

/** Such as "Photo" or a file name. */
export function describeAttachments(files: Attachment[]): string {
  const kinds = new Set(files.map(kindOf));
  const [kind] = kinds;
  if (files.length === 1)
    return kind === 'file' || kind === 'audio' ? safeName(files[0].name) : t(`media.kind.${kind}`);
  const plural = kinds.size === 1 && (kind === 'photo' || kind === 'video') ? kind : 'file';
  return t(`media.count.${plural}`, { count: files.length });
}
