import { type Completion, type DwcpError, failed } from '../../util/errors.ts';

interface UnreadMessage {
  readonly type: string;
  readonly done?: Completion<never>;
}

/** An `onUnread` that fails each request left in the mailbox, so that no caller waits for ever. */
export function failUnreadRequests(createError: () => DwcpError): (message: UnreadMessage) => void {
  return ({ done }) => done?.(failed(createError()));
}
