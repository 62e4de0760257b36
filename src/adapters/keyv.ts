/** `kvorum/keyv` */
export {};
