/** `kvorum/queue` */
export {};
