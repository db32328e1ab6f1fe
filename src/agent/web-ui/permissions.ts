/** The values of `page.actions`. Every command loads them with the configuration's schema. */
export const WEB_UI_ACTIONS = ['move', 'cancel', 'evacuate'] as const;
export type WebUiAction = (typeof WEB_UI_ACTIONS)[number];
