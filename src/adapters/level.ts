/** `kvorum/level` */
export {};
