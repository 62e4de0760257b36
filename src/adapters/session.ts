/** `kvorum/session` */
export {};
